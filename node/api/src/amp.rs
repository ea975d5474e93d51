//! The control plane of workspaces: the REST operations of Amazon Managed Service for Prometheus, so that its clients work by changing
//! the endpoint. Everything is decided by the meta group, whichever node is asked, and done when it is answered.
//!
//! | module | holds |
//! |---|---|
//! | [`error`] | refusals as AWS clients parse them |
//! | `input` | bodies, parameters and their limits |
//! | `page` | pagination tokens |
//! | `proxy_url` | the check of `proxy_url` in an Alertmanager definition |
//! | `shapes` | what answers are made of |
//! | `workspaces`, `tags`, `configuration`, `policy`, `definitions`, `alertmanager`, `logging`, `scrapers` | the operations |

pub(crate) mod alertmanager;
mod configuration;
mod definitions;
pub mod error;
pub(crate) mod input;
mod logging;
mod page;
mod policy;
mod proxy_url;
pub(crate) mod rules;
pub(crate) mod scrapers;
mod shapes;
pub(crate) mod sources;
mod tags;
mod workspaces;

pub use error::ControlError;

use crate::ApiHandle;
use crate::access::Granted;
use crate::routes::Operation;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use input::Input;
use sources::Rejection;
use std::collections::HashMap;

/// Answers an operation; `path` holds the parts of the path that vary. Whoever calls gives the answer its request's number.
pub async fn answer(
    node: &ApiHandle,
    operation: Operation,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Response {
    let result = match Input::read(path, request).await {
        Ok(input) => serve(node, operation, &input, granted).await,
        Err(error) => Err(error),
    };
    result.unwrap_or_else(ControlError::into_response)
}

/// Answers `PUT /cluster/workspaces/{id}`, which is `CreateWorkspace` with a chosen ID.
pub(crate) async fn create_chosen(node: &ApiHandle, path: &HashMap<String, String>, request: Request<Body>) -> Response {
    let created = async { workspaces::create_chosen(node, &Input::read(path, request).await?).await };
    created.await.unwrap_or_else(ControlError::into_response)
}

async fn serve(node: &ApiHandle, operation: Operation, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    use Operation as O;
    match operation {
        O::CreateWorkspace => workspaces::create(node, input).await,
        O::ListWorkspaces => workspaces::list(node, input).await,
        O::DescribeWorkspace => workspaces::describe(node, input).await,
        O::DeleteWorkspace => workspaces::delete(node, input).await,
        O::UpdateWorkspaceAlias => workspaces::set_alias(node, input).await,
        O::DescribeWorkspaceConfiguration => configuration::describe(node, input).await,
        O::UpdateWorkspaceConfiguration => configuration::update(node, input, granted).await,
        O::PutResourcePolicy => policy::put(node, input).await,
        O::DescribeResourcePolicy => policy::describe(node, input).await,
        O::DeleteResourcePolicy => policy::delete(node, input).await,
        O::ListTagsForResource => tags::list(node, input).await,
        O::TagResource => tags::add(node, input).await,
        O::UntagResource => tags::remove(node, input).await,
        O::CreateRuleGroupsNamespace => definitions::create_namespace(node, input, granted).await,
        O::PutRuleGroupsNamespace => definitions::put_namespace(node, input, granted).await,
        O::DescribeRuleGroupsNamespace => definitions::describe_namespace(node, input).await,
        O::ListRuleGroupsNamespaces => definitions::list_namespaces(node, input, granted).await,
        O::DeleteRuleGroupsNamespace => definitions::delete_namespace(node, input, granted).await,
        O::CreateAlertManagerDefinition => alertmanager::set(node, input, granted, true).await,
        O::PutAlertManagerDefinition => alertmanager::set(node, input, granted, false).await,
        O::DescribeAlertManagerDefinition => alertmanager::describe(node, input, granted.hides_secrets).await,
        O::DeleteAlertManagerDefinition => alertmanager::delete(node, input, granted).await,
        O::CreateLoggingConfiguration => logging::set(node, input, true).await,
        O::UpdateLoggingConfiguration => logging::set(node, input, false).await,
        O::DescribeLoggingConfiguration => logging::describe(node, input).await,
        O::DeleteLoggingConfiguration => logging::delete(node, input, false).await,
        O::CreateQueryLoggingConfiguration => logging::set_query(node, input, true).await,
        O::UpdateQueryLoggingConfiguration => logging::set_query(node, input, false).await,
        O::DescribeQueryLoggingConfiguration => logging::describe_query(node, input).await,
        O::DeleteQueryLoggingConfiguration => logging::delete(node, input, true).await,
        O::CreateScraper => Box::pin(scrapers::create(node, input, granted)).await.or_else(Rejection::into_result),
        O::UpdateScraper => Box::pin(scrapers::update(node, input, granted)).await.or_else(Rejection::into_result),
        O::DeleteScraper => scrapers::delete(node, input).await,
        O::DescribeScraper => scrapers::read::describe(node, input, granted).await,
        O::ListScrapers => scrapers::read::list(node, input, granted).await,
        O::GetDefaultScraperConfiguration => Ok(scrapers::default_configuration()),
        O::DescribeScraperLoggingConfiguration
        | O::UpdateScraperLoggingConfiguration
        | O::DeleteScraperLoggingConfiguration
        | O::CreateAnomalyDetector
        | O::ListAnomalyDetectors
        | O::PutAnomalyDetector
        | O::DescribeAnomalyDetector
        | O::DeleteAnomalyDetector => Err(ControlError::unknown_operation(operation)),
    }
}
