//! What needs the text of a query only: `format_query` and `parse_query`.

use super::query_api::checked_query;
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::json::{Annotations, Success, write_string};
use crate::http::params::Params;
use crate::http::respond;
use axum::response::Response;
use promql::ast::Expr;

const NO_ANNOTATIONS: Annotations<'static> = Annotations { warnings: &[], infos: &[] };

/// The query, laid out for people.
///
/// # Errors
/// 400 for what is no query.
pub fn format_query(node: &ApiHandle, params: &Params) -> Result<Response, ApiError> {
    let expr = parse(node, params)?;
    let mut success = Success::begin();
    write_string(&mut success.out, &promql::format(&expr));
    Ok(respond::json(success.finish(NO_ANNOTATIONS)))
}

/// The query as a tree.
///
/// # Errors
/// 400 for what is no query.
pub fn parse_query(node: &ApiHandle, params: &Params) -> Result<Response, ApiError> {
    let expr = parse(node, params)?;
    let mut success = Success::begin();
    promql::translate(&mut success.out, &expr, write_string);
    Ok(respond::json(success.finish(NO_ANNOTATIONS)))
}

fn parse(node: &ApiHandle, params: &Params) -> Result<Expr, ApiError> {
    let options = node.cluster().config().query.parser_options();
    promql::parse_with(checked_query(node, params)?, options).map_err(|e| ApiError::invalid_parameter("query", e))
}
