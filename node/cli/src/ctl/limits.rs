//! `flotilla ctl limits`: the limits of a workspace, which are replaced as a whole: what is not changed is read before.

use super::answer::checked;
use super::{Caller, CtlError};
use axum::http::Method;
use base::client::escape;
use serde_json::{Map, Value, json};

/// Sets what `set` says and gives all limits as they are then.
pub(super) async fn ask(caller: &Caller, workspace: &str, set: &[String]) -> Result<Value, CtlError> {
    let path = format!("workspaces/{}/limits", escape(workspace));
    // The names of limits differ between versions.
    let mut limits = checked::<Map<String, Value>>(caller.ask_confirmed(Method::GET, &path, &[]).await?)?;
    if set.is_empty() {
        return Ok(limits);
    }
    for change in set {
        let (name, number) = change.split_once('=').unwrap_or((change, ""));
        // What is no number is refused by the node, with all else that is wrong.
        limits[name.trim()] = match number.trim() {
            "" => Value::Null,
            text => serde_json::from_str(text).unwrap_or_else(|_| json!(text)),
        };
    }
    caller.put(&path, &limits).await
}
