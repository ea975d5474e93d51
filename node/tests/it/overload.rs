//! Nodes of 512 MiB under more work than they can take: whoever causes it is refused first, and no node passes its memory limit.

mod canary;
mod full;
mod reads;
mod routes;
mod scrapes;
mod together;
mod watchdog;
mod writes;

pub(crate) use watchdog::small_cluster;
