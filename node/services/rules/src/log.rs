//! The log of a workspace's rules and Alertmanager, which AMP's logging configuration enables. Records have AMP's format, and go to
//! the files of the query log on the node that observed them.

use crate::RulesHandle;
use serde_json::json;
use std::fmt::Display;

/// Longer texts are cut.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// How serious a record is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Level {
    Warn,
    Error,
}

/// The log of one workspace.
#[derive(Debug)]
pub(crate) struct Log<'a> {
    node: &'a RulesHandle,
    workspace: &'a str,
    log_group_arn: String,
}

impl<'a> Log<'a> {
    /// Returns `None` unless the workspace has a logging configuration.
    pub(crate) fn of(node: &'a RulesHandle, workspace: &'a str) -> Option<Self> {
        let log_group_arn = node.metadata.view().workspace(workspace)?.record.service.logging.as_ref()?.log_group_arn.clone();
        Some(Self { node, workspace, log_group_arn })
    }

    /// Writes a record about rules.
    pub(crate) fn ruler(&self, level: Level, text: impl Display, fields: &[(&str, &str)]) {
        self.write("ruler", level, &text.to_string(), fields);
    }

    /// Writes a record about Alertmanager.
    pub(crate) fn alertmanager(&self, level: Level, text: impl Display, fields: &[(&str, &str)]) {
        self.write("alertmanager", level, &text.to_string(), fields);
    }

    fn write(&self, component: &str, level: Level, text: &str, fields: &[(&str, &str)]) {
        let level = match level {
            Level::Warn => "WARN",
            Level::Error => "ERROR",
        };
        let mut message = json!({"level": level});
        for (name, value) in fields.iter().copied().chain([("log", text)]) {
            message[name] = value[..value.floor_char_boundary(TEXT_BYTES_MAX)].into();
        }
        let line = json!({"timestamp": self.node.local.clock().now_ms(), "workspaceId": self.workspace, "message": message, "component": component});
        self.node.querier.log(&self.log_group_arn, &line);
    }
}
