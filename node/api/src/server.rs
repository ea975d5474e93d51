//! The HTTP server: accepts connections, routes requests and calls the handlers. No other module of this crate imports it.
//!
//! | module | does |
//! |---|---|
//! | [`serve`] | the accept loop and graceful drain |
//! | `request_target` | unescaped characters in query strings |
//! | [`router`] | the router built from the [table of routes](crate::routes), and what every request passes through |
//! | [`prefix`] | the route prefix and the external path of `flotilla prometheus` |
//! | `cors` | what pages of other origins may do |
//! | `host` | the host names that browsers may use without access control |
//! | `sender_pace` | whether the writes of a connection may wait |
//! | `write_alignment` | the common start of the writes of many senders |
//! | `memory` | the memory of documents and of large responses |
//! | `dispatch` | the handler of each endpoint |
//! | `data_plane` | the workspaces of a request that reads or writes series, rules or alerts |

mod cors;
mod data_plane;
mod dispatch;
mod drain;
mod host;
mod memory;
pub mod prefix;
mod request_target;
pub mod router;
mod sender_pace;
pub mod serve;
mod write_alignment;
