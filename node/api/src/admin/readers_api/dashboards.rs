//! Grafana dashboards: `/workspaces/{id}/dashboards`, and the same objects under `cost/dashboards`.

use super::internal;
use crate::ApiHandle;
use crate::admin::rule_lists;
use crate::http::error::{ApiError, ErrorType};
use crate::http::{etag, respond};
use crate::prometheus::ruler::{success, unavailable};
use crate::ui::document_source::DocumentSource;
use api_types::workspace::{self as answers, DashboardList, DashboardSummary, Uploaded};
use axum::response::Response;
use bytes::Bytes;
use cost::usage::{Source, Unparsed};
use documents::dashboards::{Dashboard, Details, Origin, OriginKind, Parsed, add_built_in, built_in, decompress, details};
use documents::{Change, Document, Error, Kind, Refusal};
use meta::precondition::Precondition;
use scraper::ScraperHandle;
use scraper::dashboards::{is_read_only, problems};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::sync::Arc;

/// The dashboards of a workspace that exists.
pub(super) struct Dashboards<'a> {
    pub(super) node: &'a ApiHandle,
    pub(super) workspace: &'a str,
    pub(super) source: &'a Arc<DocumentSource>,
}

#[derive(Serialize)]
struct Whole {
    #[serde(flatten)]
    summary: DashboardSummary,
    dashboard: Box<RawValue>,
}

impl Dashboards<'_> {
    pub(super) async fn list(&self) -> Result<Response, ApiError> {
        // A list without problems is complete only if it is read after them.
        let problems = problems(self.node.scraper(), self.workspace).await;
        Ok(respond::json(success(DashboardList { dashboards: self.summaries().await?, problems })))
    }

    pub(super) async fn list_for_cost(&self) -> Result<Response, ApiError> {
        let stored = self.summaries().await?.into_iter().filter(|summary| summary.origin.kind != OriginKind::BuiltIn);
        Ok(respond::json(success(stored.map(|summary| json!(summary.reader)).collect::<Value>())))
    }

    pub(super) async fn get(&self, name: &str) -> Result<Response, ApiError> {
        let stored = documents::get_whole(self.source, self.workspace, Kind::Dashboard, name).await.map_err(failed)?;
        let (node, workspace, name) = (Arc::clone(self.node.scraper()), self.workspace.to_owned(), name.to_owned());
        let show = move || {
            let document = stored.or_else(|| built_in(&workspace, &name)).ok_or_else(|| missing(&name))?;
            let Some(attachment) = &document.attachment else {
                let message = format!("only the selectors of dashboard {name:?} are stored; upload it again to view it");
                return Err(ApiError::new(ErrorType::NotFound, message));
            };
            let whole =
                Whole { summary: summary(&node, &workspace, name, &document)?, dashboard: decompress(attachment).map_err(internal)? };
            Ok(etag::tagged(respond::json(success(whole)), document.version()))
        };
        self.node.cluster().compute(show).await.map_err(unavailable)?
    }

    pub(super) async fn put(&self, name: &str, body: Bytes, precondition: Precondition) -> Result<Response, ApiError> {
        // Browsers remove these segments from a path, so they could not open such a dashboard.
        if matches!(name, "." | "..") {
            return Err(ApiError::bad_data("the name of a dashboard cannot be . or .."));
        }
        let parsed = self.parse(body).await?;
        self.check_changeable(name, self.stored(name).await?.or_else(|| built_in(self.workspace, name)).as_ref())?;
        self.change(parsed.change(name, precondition)).await.map_err(failed)?;
        Ok(uploaded(name, parsed, None))
    }

    /// Stores only the selectors if the model cannot be stored, because they protect metrics from cost plans.
    pub(super) async fn put_for_cost(&self, name: &str, body: Bytes, precondition: Precondition) -> Result<Response, ApiError> {
        let mut parsed = self.parse(body).await?;
        self.check_changeable(name, self.stored(name).await?.as_ref())?;
        let warning = match self.change(parsed.change(name, precondition.clone())).await {
            Ok(()) => None,
            Err(error @ (Error::Call(_) | Error::Refused(Refusal::Changed))) => return Err(failed(error)),
            Err(error) => {
                parsed.remove_model();
                self.change(parsed.change(name, precondition)).await.map_err(failed)?;
                Some(format!("dashboard {name:?} counts as a reader, but cannot be viewed: {error}"))
            }
        };
        Ok(uploaded(name, parsed, warning))
    }

    pub(super) async fn delete(&self, name: &str, precondition: Precondition) -> Result<Response, ApiError> {
        let current = self.stored(name).await?.or_else(|| built_in(self.workspace, name)).ok_or_else(|| missing(name))?;
        self.check_changeable(name, Some(&current))?;
        self.change(Change::new(Kind::Dashboard, name, None, precondition)).await.map_err(failed)?;
        Ok(respond::json(success(Value::Null)))
    }

    async fn summaries(&self) -> Result<Vec<DashboardSummary>, ApiError> {
        let mut all = documents::list(self.source, self.workspace, Kind::Dashboard).await.map_err(failed)?;
        let (node, workspace) = (Arc::clone(self.node.scraper()), self.workspace.to_owned());
        let describe = move || {
            add_built_in(&workspace, &mut all);
            all.into_iter().map(|(name, document)| summary(&node, &workspace, name, &document)).collect()
        };
        self.node.cluster().compute(describe).await.map_err(unavailable)?
    }

    async fn parse(&self, body: Bytes) -> Result<Parsed, ApiError> {
        self.node.cluster().compute(move || Parsed::new(&body, Origin::default())).await.map_err(unavailable)?.map_err(ApiError::bad_data)
    }

    async fn stored(&self, name: &str) -> Result<Option<Document>, ApiError> {
        documents::get(self.node.rules(), self.workspace, Kind::Dashboard, name).await.map_err(failed)
    }

    async fn change(&self, change: Change) -> Result<(), Error> {
        documents::change(self.node.rules(), self.workspace, change).await
    }

    fn check_changeable(&self, name: &str, current: Option<&Document>) -> Result<(), ApiError> {
        let origin = current.and_then(details).unwrap_or_default().origin;
        if is_read_only(self.node.scraper(), self.workspace, origin.kind) {
            return Err(ApiError::bad_data(format_args!("dashboard {name:?} is read-only, because of its origin: {origin}")));
        }
        Ok(())
    }
}

fn summary(node: &ScraperHandle, workspace: &str, name: String, document: &Document) -> Result<DashboardSummary, ApiError> {
    let dashboard: Dashboard = serde_json::from_str(&document.text).map_err(internal)?;
    let viewable = dashboard.details.is_some();
    let Details { title, uid, tags, origin, .. } = dashboard.details.unwrap_or_default();
    let title = if title.trim().is_empty() { name.clone() } else { title };
    let reader = answers::Dashboard { name, selectors: dashboard.selectors.len(), modified_ms: document.modified_ms };
    Ok(DashboardSummary { reader, title, uid, tags, read_only: is_read_only(node, workspace, origin.kind), origin, viewable })
}

fn uploaded(name: &str, parsed: Parsed, warning: Option<String>) -> Response {
    let Parsed { dashboard, unsupported_panels, .. } = parsed;
    rule_lists::success(
        json!(Uploaded {
            selectors: dashboard.selectors.len(),
            unparsed: Unparsed::list(Source::Dashboard, name, dashboard.unparsed),
            unsupported_panels
        }),
        warning,
    )
}

fn missing(name: &str) -> ApiError {
    ApiError::new(ErrorType::NotFound, format_args!("there is no dashboard {name:?}"))
}

fn failed(error: Error) -> ApiError {
    super::failed("the dashboard", error)
}
