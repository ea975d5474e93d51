//! What the tests share: nodes and clusters, clients, and stand-ins for other services.
//!
//! A test that needs only a workspace takes one from [`Shared`]. Others start a cluster with [`Up`] or a node with [`Single`]. All of them
//! fail the test if a node logs a panic.

pub(crate) mod bucket;
pub(crate) mod http;
pub(crate) mod keepers;
pub(crate) mod keys;
pub(crate) mod oidc;
pub(crate) mod peers;
pub(crate) mod scrape;

mod access;
mod caller;
mod clock;
mod command;
mod disk;
mod launcher;
mod local;
mod machines;
mod nodes;
mod placement;
mod ports;
mod process;
mod shared;
mod tests;
mod wait;

pub(crate) use access::{AS_ROOT, AUTH, ROOT, ROOT_KEY, Secured, Who, World, audit, caller_as, methods, path_of};
pub(crate) use caller::{Caller, caller, metric, seconds, series, write_request};
pub(crate) use clock::{DAY_MS, HOUR_MS, MINUTE_MS, ShiftedClock, now_ms};
pub(crate) use command::{backup_job, ctl, ctl_command, ctl_text, flotilla, run};
pub(crate) use disk::{NEEDLES, contains, copy, files, has_labels, key_flag, set_format};
pub(crate) use http::{Reply, compress, remote_write, send, send_once};
pub(crate) use launcher::{FLOTILLA, Node, get, metric_at, request, sum_of, value_of};
pub(crate) use local::{Addresses, Up, is_alive, suspend};
pub(crate) use machines::Machines;
pub(crate) use nodes::{Joined, Single};
pub(crate) use placement::{agreed_digest, id_of, replicas, scale, shards_with_share, wait_level, wait_placed};
pub(crate) use ports::free_ports;
pub(crate) use process::Server;
pub(crate) use shared::Shared;
pub(crate) use wait::{PATIENCE, eventually, eventually_async};
