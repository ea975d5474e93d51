//! ScrapeConfig objects.

use super::relabel::{Relabeling, save_pool_name, set};
use super::settings::{Fields, Reader, given, snake_case};
use super::{Monitor, MonitorError, read};
use serde_json::{Value, json};

/// Returns the job. The reader of configurations decides which discovery mechanisms a tenant may use.
pub(super) fn job(monitor: &Monitor<'_>, reader: &mut Reader<'_>) -> Result<Value, MonitorError> {
    let mut job = json!({"job_name": format!("{}/{}/{}", monitor.kind.prefix(), monitor.namespace, monitor.name)});
    let (mut rules, mut own_rules, mut shared) = (vec![save_pool_name()], Vec::new(), Fields::new());
    for (name, field, value) in given("spec", &read("spec", monitor.spec)?) {
        match (name, name.strip_suffix("SDConfigs")) {
            ("jobName", _) => rules.push(set("job", &read::<String>(&field, value)?)),
            ("relabelings", _) => own_rules = read::<Vec<Relabeling>>(&field, value)?,
            ("metricsPath" | "scrapeInterval" | "enableCompression" | "enableHTTP2" | "staticConfigs", _) => {
                job[snake_case(name)] = reader.section(&field, name, value)?;
            }
            ("nameValidationScheme" | "nameEscapingScheme", _) => {
                let scheme = read::<String>(&field, value)?.to_ascii_lowercase();
                job[format!("metric_{}", snake_case(name))] = json!(if scheme == "allowutf8" { "allow-utf-8" } else { &scheme });
            }
            (_, Some("file")) => return Err(MonitorError::Unsupported { field }),
            (_, Some(mechanism)) => job[format!("{}_sd_configs", mechanism.to_ascii_lowercase())] = reader.section(&field, name, value)?,
            (_, None) => drop(shared.insert(name.to_owned(), value.clone())),
        }
    }
    reader.apply("spec", &shared, &mut job)?;
    rules.extend(own_rules.iter().map(|rule| json!(rule)));
    job["relabel_configs"] = Value::Array(rules);
    Ok(job)
}
