//! Audit records on the node's own disk, for as long as the meta group does not have them: one file for each request.
//!
//! A file is `{"version": 1, "record": HEX}`. The record is its line of JSON, encrypted if the node has a key file. The file's name is the
//! start of the process that wrote it and the request ID, so a process can tell the files of earlier ones from its own.

use crate::ApiHandle;
use auth::audit::{Record, RequestId};
use base::task::blocking;
use cluster::identity::replace_json;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const FOLDER: &str = "audit-journal";
const VERSION: u32 = 1;
/// What the encryption is bound to.
const PURPOSE: &str = "audit record";

#[derive(Serialize, Deserialize)]
struct Document {
    version: u32,
    record: String,
}

fn folder(node: &ApiHandle) -> PathBuf {
    node.cluster().config().node.data.join(FOLDER)
}

fn name(node: &ApiHandle, id: RequestId) -> String {
    format!("{}-{id}.json", node.cluster().started())
}

/// The file of a request to this process.
pub(super) fn path(node: &ApiHandle, id: RequestId) -> PathBuf {
    folder(node).join(name(node, id))
}

/// Writes or replaces the file of a record. It is durable when this returns.
pub(super) async fn write(node: &ApiHandle, record: &Record) -> io::Result<()> {
    let document =
        Document { version: VERSION, record: hex::encode(node.storage().keys().seal_secret(PURPOSE, record.to_line().as_bytes())) };
    let (data, name) = (node.cluster().config().node.data.clone(), name(node, record.request_id));
    blocking(move || {
        fs::create_dir_all(data.join(FOLDER))?;
        File::open(&data)?.sync_all()?;
        replace_json(&data.join(FOLDER), &name, &document)
    })
    .await?
}

/// Removes the files of records that the meta group has.
pub(super) async fn remove(paths: Vec<PathBuf>) {
    let remove = |path: &PathBuf| match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "cannot remove a file of the audit journal");
        }
        _ => {}
    };
    if !paths.is_empty() {
        blocking(move || paths.iter().for_each(remove)).await.ok();
    }
}

/// Returns the records that earlier processes left, oldest first, with their files. A file that cannot be read is reported and kept.
pub(super) async fn left_over(node: &ApiHandle) -> io::Result<Vec<(Record, PathBuf)>> {
    let (folder, own) = (folder(node), format!("{}-", node.cluster().started()));
    let mut records = Vec::new();
    for (path, bytes) in blocking(move || read_files(&folder, &own)).await?? {
        match bytes.and_then(|bytes| decode(&bytes, |sealed| node.storage().keys().open_secret(PURPOSE, sealed))) {
            Ok(record) => records.push((record, path)),
            Err(error) => tracing::error!(path = %path.display(), %error, "cannot read a file of the audit journal"),
        }
    }
    records.sort_by_key(|(record, _)| record.time);
    Ok(records)
}

fn read_files(folder: &Path, own_prefix: &str) -> io::Result<Vec<(PathBuf, io::Result<Vec<u8>>)>> {
    let mut files = Vec::new();
    if !folder.try_exists()? {
        return Ok(files);
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with(own_prefix) {
            continue;
        }
        // A write that was interrupted. Nothing ran on the strength of it.
        if path.extension().is_some_and(|extension| extension == "new") {
            fs::remove_file(path)?;
        } else {
            let bytes = fs::read(&path);
            files.push((path, bytes));
        }
    }
    Ok(files)
}

fn decode(bytes: &[u8], open: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> io::Result<Record> {
    let Document { version, record } = serde_json::from_slice(bytes)?;
    if version != VERSION {
        return Err(io::Error::other(format!("its format is {version}, this binary knows {VERSION}")));
    }
    let line = open(&hex::decode(record).map_err(io::Error::other)?).ok_or_else(|| io::Error::other("the key file does not decrypt it"))?;
    Ok(serde_json::from_slice(&line)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_another_is_named() {
        let line = concat!(
            r#"{"time":"2024-02-29T00:00:00.123Z","requestId":"abababab-abab-abab-abab-abababababab","who":{},"action":"aps:DeleteSeries","#,
            r#""decision":{"isAllowed":true},"status":0,"usage":{"bytes":0,"samples":0,"querySamplesProcessed":0}}"#,
        );
        let read = |version: u32| {
            let file = format!(r#"{{"version": {version}, "record": "{}"}}"#, hex::encode(line));
            decode(file.as_bytes(), |plain| Some(plain.to_vec())).map(|record| record.to_line()).map_err(|error| error.to_string())
        };
        assert_eq!(read(1).unwrap(), line);
        assert_eq!(read(2).unwrap_err(), "its format is 2, this binary knows 1");
    }
}
