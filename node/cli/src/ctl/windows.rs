//! `flotilla ctl windows`: shows and sets the late window and the out-of-order window of a workspace.

use super::answer::field;
use super::session::body_of;
use super::{Caller, CtlError, read};
use api_types::workspace::Windows;
use axum::http::Method;
use base::client::escape;
use model::time::format_duration;
use serde_json::{Map, Value, json};

const LATE: &str = "lateWindowInSeconds";
const OUT_OF_ORDER: &str = "outOfOrderTimeWindowInSeconds";

/// Sets the windows that are given, and returns both as Prometheus durations.
pub(super) async fn ask(caller: &Caller, workspace: &str, late_ms: Option<i64>, out_of_order_ms: Option<i64>) -> Result<Value, CtlError> {
    let path = format!("workspaces/{}/configuration", escape(workspace));
    let mut changes = Map::new();
    for (field, ms) in [(LATE, late_ms), (OUT_OF_ORDER, out_of_order_ms)] {
        let Some(ms) = ms else { continue };
        if ms % 1000 != 0 {
            return Err(CtlError::Refused(format!("a window is a whole number of seconds, got {}", format_duration(ms))));
        }
        changes.insert(field.to_owned(), json!(ms / 1000));
    }
    if !changes.is_empty() {
        read(&caller.send_json(Method::PATCH, &path, &Value::Object(changes)).await?)?;
    }
    let answer = caller.client.ask(Method::GET, &format!("{}/{path}", caller.url), &[], &caller.credentials).await?;
    let stored: Windows = field(&body_of(&answer)?, "workspaceConfiguration")?;
    let shown = |seconds: i64| format_duration(seconds.saturating_mul(1000));
    let (late, out_of_order) = (shown(stored.late_window_in_seconds), shown(stored.out_of_order_time_window_in_seconds));
    Ok(json!({"late_window": late, "out_of_order_window": out_of_order}))
}
