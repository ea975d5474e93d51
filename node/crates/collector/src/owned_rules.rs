//! Rule namespaces that follow files or Kubernetes objects.

use crate::CollectorHandle;
use crate::definitions::Problem;
use std::collections::BTreeMap;

/// Makes the rule namespaces that `owner` has in a workspace equal to `files`, which holds all its rule files by namespace name.
///
/// An invalid file keeps its previous version, and a namespace of another owner is left alone. Returns such problems. The call is idempotent,
/// and the caller repeats it while there are any.
pub async fn sync(_node: &CollectorHandle, _workspace: &str, _owner: &str, _files: &BTreeMap<String, Vec<u8>>) -> Vec<Problem> {
    unimplemented!("SKELETON file")
}
