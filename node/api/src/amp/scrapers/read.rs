//! `DescribeScraper` and `ListScrapers`.

use super::{find, no_scraper};
use crate::ApiHandle;
use crate::access::Granted;
use crate::amp::input::Input;
use crate::amp::shapes::{active, time, workspace_arn};
use crate::amp::{ControlError, page};
use crate::http::respond;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::meta_client::newest;
use meta::scraper::{Scraper, ScraperSource};
use meta::state::WorkspaceRecord;
use scraper::scrapers::stored::Reader;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const LIST: &str = "scrapers";
/// The limit of AMP's model.
const REASON_CHARS_MAX: usize = 256;
const HIDDEN: &str = "# The configuration is hidden because it can hold credentials. A policy must allow aps:DescribeScraper by name.\n";

/// `GET /scrapers/{id}`. A configuration that cannot be opened is left out, and the status says why.
pub(in crate::amp) async fn describe(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let (id, meta) = (input.part("scraper"), newest(node.cluster()).await?);
    let (workspace, scraper) = meta.scraper(id).ok_or_else(|| no_scraper(id))?;
    let mut reader = Reader::new(node.scraper());
    let mut body = summary(node, &mut reader, workspace, id, scraper).await;
    let shows = granted.ask(node, |decider, subject| decider.shows_scraper(subject, scraper.source.name(), &workspace.id));
    let bytes = if shows == Some(false) { Ok(HIDDEN.into()) } else { reader.open(workspace, id, scraper).await };
    match bytes {
        Ok(bytes) => body["scrapeConfiguration"] = json!({"configurationBlob": STANDARD.encode(bytes)}),
        Err(error) => set_failed(&mut body, scraper, &error.to_string()),
    }
    Ok(respond::json(json!({"scraper": body}).to_string().into_bytes()))
}

/// `GET /scrapers`. A scraper must match one value of each filter.
pub(in crate::amp) async fn list(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let page = input.page()?;
    let meta = newest(node.cluster()).await?;
    let after = page::start(input, LIST)?;
    let passes =
        |filter: &str, value: Option<&str>| input.params(filter).next().is_none() || input.params(filter).any(|one| Some(one) == value);
    let mut candidates = BTreeMap::new();
    for workspace in meta.workspaces.values() {
        for (id, scraper) in &workspace.service.scrapers {
            if id.as_str() > after
                && passes("alias", scraper.alias.as_deref())
                && passes("sourceArn", scraper.source.cluster_arn.as_deref())
                && passes("destinationArn", Some(&workspace_arn(node, &workspace.id)))
                && granted.ask(node, |decider, list| decider.hides_scraper(list, id, &workspace.id)) != Some(true)
            {
                candidates.insert(id, (workspace, scraper));
            }
        }
    }
    let (mut reader, mut shown, mut last) = (Reader::new(node.scraper()), Vec::new(), "");
    let mut body = json!({});
    for (id, (workspace, scraper)) in candidates {
        let summary = summary(node, &mut reader, workspace, id, scraper).await;
        if !passes("status", summary["status"]["statusCode"].as_str()) {
            continue;
        }
        if shown.len() == page {
            body["nextToken"] = json!(page::token(LIST, last));
            break;
        }
        shown.push(summary);
        last = id;
    }
    body["scrapers"] = shown.into();
    Ok(respond::json(body.to_string().into_bytes()))
}

/// Returns the tags of a scraper.
pub(in crate::amp) async fn tags(node: &ApiHandle, id: &str) -> Result<BTreeMap<String, String>, ControlError> {
    Ok(find(node, id).await?.1.definition.tags)
}

async fn summary(node: &ApiHandle, reader: &mut Reader<'_>, workspace: &WorkspaceRecord, id: &str, scraper: &Scraper) -> Value {
    let status = Box::pin(reader.status(workspace, id, scraper)).await;
    let (home, definition) = (node.gate().home(), &scraper.definition);
    let mut summary = json!({
        "scraperId": id,
        "arn": home.scraper(id).to_string(),
        // Clients require it. No role can have this name.
        "roleArn": home.role(&format!("scraper/{id}")).to_string(),
        "status": active(),
        "createdAt": time(definition.created_ms),
        "lastModifiedAt": time(definition.modified_ms),
        "tags": definition.tags,
        "source": source(&scraper.source),
        "destination": {"ampConfiguration": {"workspaceArn": workspace_arn(node, &workspace.id)}},
    });
    if let Some(alias) = &scraper.alias {
        summary["alias"] = json!(alias);
    }
    match status {
        Ok(warnings) if warnings.is_empty() => {}
        Ok(warnings) => summary["statusReason"] = reason(&warnings.join("; ")),
        Err(error) => set_failed(&mut summary, scraper, &error.to_string()),
    }
    summary
}

fn set_failed(summary: &mut Value, scraper: &Scraper, why: &str) {
    let code = if scraper.definition.version == 1 { "CREATION_FAILED" } else { "UPDATE_FAILED" };
    (summary["status"], summary["statusReason"]) = (json!({"statusCode": code}), reason(why));
}

fn reason(text: &str) -> Value {
    text.chars().take(REASON_CHARS_MAX).collect::<String>().into()
}

fn source(source: &ScraperSource) -> Value {
    let mut network = json!({"subnetIds": source.subnet_ids});
    if !source.security_group_ids.is_empty() {
        network["securityGroupIds"] = json!(source.security_group_ids);
    }
    let Some(arn) = &source.cluster_arn else { return json!({"vpcConfiguration": network}) };
    network["clusterArn"] = json!(arn);
    json!({"eksConfiguration": network})
}
