//! Object stores, and the format in which they hold the days of shards. This crate knows nothing about the cluster.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `store` | Folders, and buckets of S3, Google Cloud Storage and Azure |
//! | [`mod@format`] | The stored format: the envelope, documents, day objects, their blocks and their names |
//! | `writer` | Turns series into the segments and the directory of a day object |
//! | `encoder` | Encodes one day of a shard |

mod encoder;
mod error;
pub mod format;
mod store;
mod writer;

pub use encoder::DayEncoder;
pub use error::{Fault, ObjectError};
pub use store::{Objects, Store};
pub use writer::{DayWriter, Segments};
