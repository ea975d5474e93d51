//! The directory of dashboards. A file that is half written is not valid JSON, so changes are used without a delay.

use super::POLL;
use super::inputs::{FileError, Inputs};
use crate::dashboards::{DIRECTORY_SETTING, File, Found, Provisioner};
use crate::owned_rules::problem;
use documents::dashboards::{self, FILE_BYTES_MAX};
use std::path::Path;
use tokio::time::{Instant, sleep};

/// The levels of subdirectories that are read. The limit also ends cycles of symbolic links.
const DEPTH_MAX: usize = 4;

/// Runs until dropped, or until the node stops.
pub(crate) async fn follow(directory: &Path, provisioner: &Provisioner<'_>) {
    let (mut inputs, mut due) = (Inputs::default(), Instant::now());
    loop {
        let (directory, is_due) = (directory.to_owned(), Instant::now() >= due);
        let poll = base::task::blocking(move || {
            let found = (is_due || inputs.have_changed()).then(|| read(&directory, &mut inputs));
            (inputs, found)
        });
        let Ok((latest, found)) = poll.await else { return };
        inputs = latest;
        match found {
            Some(Ok(found)) => {
                let pause = provisioner.store(found).await;
                due = Instant::now() + pause;
            }
            Some(Err(error)) => {
                provisioner.publish(vec![problem(DIRECTORY_SETTING, error)]);
                due = Instant::now();
            }
            None => {}
        }
        sleep(POLL).await;
    }
}

/// Reads all files, and replaces `inputs`. Hidden names are skipped, such as the versions in the volume of a ConfigMap.
fn read(directory: &Path, inputs: &mut Inputs) -> Result<Found, FileError> {
    *inputs = Inputs::default();
    let directory = std::path::absolute(directory).map_err(|error| FileError::new(directory, error))?;
    let root = glob::Pattern::escape(&directory.to_string_lossy());
    let mut paths = Vec::new();
    for depth in 0..=DEPTH_MAX {
        paths.extend(inputs.expand(&Path::new(&root).join("[!.]*/".repeat(depth)).join("[!.]*.[jJ][sS][oO][nN]"))?);
    }
    // A missing directory must not count as one without files.
    std::fs::read_dir(&directory).map_err(|error| FileError::new(&directory, error))?;
    let file = |path: &Path| {
        let content = if inputs.watch(path) > Some(FILE_BYTES_MAX as u64) {
            Err(dashboards::FileError::TooLarge)
        } else {
            inputs.read(path).map_err(|error| std::io::Error::other(error.cause).into())
        };
        let relative = path.strip_prefix(&directory).unwrap_or(path);
        File { name: relative.with_extension("").display().to_string(), location: relative.display().to_string(), content }
    };
    Ok(Found { files: paths.iter().map(AsRef::as_ref).map(file).collect(), kept: Vec::new(), problems: Vec::new() })
}
