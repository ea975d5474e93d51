//! Reads an entry of `kubernetes_sd_configs`, and checks the syntax of selectors.

use super::reader::{Reader, parsed, sections, variant};
use super::{Cause, ConfigError, client};
use crate::discovery::{Attach, Discovery, Kubernetes, KubernetesApi, Role, Selector};
use crate::http::HttpClient;
use crate::job::tenant;
use yaml::section::Section;

pub(super) const KEYS: &str = "role namespaces selectors attach_metadata";
/// The keys that name an API server, besides those of an HTTP client.
pub(super) const API_KEYS: &str = "api_server kubeconfig_file";

pub(super) fn parse(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let role = role(section)?;
    // Before the client's settings, so that a tenant learns the real obstacle first.
    for key in API_KEYS.split_whitespace().filter(|key| section.is_set(key)) {
        reader.restrict(section.line_of(key), || Err(tenant::refused(key, tenant::API_OF_SOURCE)))?;
    }
    let api = api(section, reader)?;
    let (mut namespaces, mut own_namespace) = (Vec::new(), false);
    if let Some(section) = section.nested("namespaces", &["own_namespace names"])? {
        (namespaces, own_namespace) = (section.text_list("names")?, section.bool_or("own_namespace", false)?);
        let rule = match api {
            KubernetesApi::Kubeconfig(_) => "cannot use 'kubeconfig_file' and 'namespaces.own_namespace' simultaneously",
            _ => "cannot use 'api_server' and 'namespaces.own_namespace' simultaneously",
        };
        section.ensure(!own_namespace || api == KubernetesApi::InCluster, "own_namespace", rule)?;
    }
    let mut attach = Attach::default();
    if let Some(section) = section.nested("attach_metadata", &["node namespace deployment job cronjob"])? {
        let [node, namespace, deployment, job, cronjob] =
            ["node", "namespace", "deployment", "job", "cronjob"].map(|key| section.bool_or(key, false));
        attach = Attach { node: node?, namespace: namespace?, deployment: deployment?, job: job?, cronjob: cronjob? };
    }
    let selectors = selectors(section, role)?;
    Ok(Discovery::Kubernetes(Box::new(Kubernetes { api, role, namespaces, own_namespace, selectors, attach })))
}

pub(super) fn api(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<KubernetesApi, ConfigError> {
    let http = client::parse(section, reader)?;
    let (url, kubeconfig) = (section.text("api_server")?, reader.file(section, "kubeconfig_file")?);
    let is_default = http == HttpClient::default();
    if let Some(path) = kubeconfig {
        section.ensure(url.is_empty(), "kubeconfig_file", "cannot use 'kubeconfig_file' and 'api_server' simultaneously")?;
        section.ensure(is_default, "kubeconfig_file", "cannot use a custom HTTP client configuration together with 'kubeconfig_file'")?;
        return Ok(KubernetesApi::Kubeconfig(path));
    }
    if url.is_empty() {
        section.ensure(
            is_default,
            "api_server",
            "to use custom HTTP client configuration please provide the 'api_server' URL explicitly",
        )?;
        return Ok(KubernetesApi::InCluster);
    }
    Ok(KubernetesApi::Server { url, http: Box::new(http) })
}

fn role(section: &Section<'_>) -> Result<Role, ConfigError> {
    const ROLES: &str = "pod, service, endpoints, endpointslice, node or ingress";
    parsed(section, "role", ROLES, variant::<Role>)?.ok_or_else(|| section.mismatch("role", ROLES).into())
}

fn selectors(parent: &Section<'_>, watched: Role) -> Result<Vec<Selector>, ConfigError> {
    use Role::{EndpointSlice, Endpoints, Ingress, Node, Pod, Service};
    let (allowed, rule): (&[Role], _) = match watched {
        Node => (&[Node], "node role supports only node selectors"),
        Pod => (&[Pod, Node], "pod role supports only pod, node selectors"),
        Service => (&[Service], "service role supports only service selectors"),
        Endpoints => (&[Pod, Service, Endpoints], "endpoints role supports only pod, service, endpoints selectors"),
        EndpointSlice => (&[Pod, Service, EndpointSlice], "endpointslice role supports only pod, service, endpointslice selectors"),
        Ingress => (&[Ingress], "ingress role supports only ingress selectors"),
    };
    let mut selectors: Vec<Selector> = Vec::new();
    for section in sections(parent, "selectors", &["role label field"])? {
        let role = role(&section)?;
        if selectors.iter().any(|selector| selector.role == role) {
            return Err(Cause::Duplicate { what: "selectors with the role", name: section.text("role")? }.at(section.line_of("role")));
        }
        section.ensure(allowed.contains(&role), "role", rule)?;
        let checked = |text: &str| is_field_selector(text).then(|| text.to_owned());
        let field = parsed(&section, "field", "a field selector, such as status.phase=Running", checked)?.unwrap_or_default();
        selectors.push(Selector { role, label: label_selector(&section, "label")?, field });
    }
    Ok(selectors)
}

pub(super) fn label_selector(section: &Section<'_>, key: &'static str) -> Result<String, ConfigError> {
    let checked = |text: &str| is_label_selector(text).then(|| text.to_owned());
    Ok(parsed(section, key, "a label selector, such as app=web,tier in (a,b)", checked)?.unwrap_or_default())
}

/// A backslash escapes a comma or an equals sign in a value.
fn is_field_selector(text: &str) -> bool {
    let unescaped = text.replace("\\\\", "_").replace("\\,", "_").replace("\\=", "_");
    let is_term =
        |term: &str| term.split_once('=').is_some_and(|(_, value)| !value.strip_prefix('=').unwrap_or(value).contains(['=', '\\']));
    unescaped.split(',').all(|term| term.is_empty() || is_term(term))
}

fn is_label_selector(text: &str) -> bool {
    let mut is_in_set = false;
    let is_separator = move |c: char| {
        is_in_set = c == '(' || is_in_set && c != ')';
        c == ',' && !is_in_set
    };
    text.trim().is_empty() || text.split(is_separator).all(|requirement| is_requirement(requirement.trim()))
}

fn is_requirement(text: &str) -> bool {
    if let Some(key) = text.strip_prefix('!') {
        return is_label_key(key.trim_start());
    }
    let (key, rest) = text.split_at(text.find(|c: char| c.is_whitespace() || "=!<>(".contains(c)).unwrap_or(text.len()));
    let after = |operators: &[&str]| operators.iter().find_map(|operator| rest.trim_start().strip_prefix(operator)).map(str::trim_start);
    let is_value = |value: &str| value.is_empty() || is_name(value);
    let is_set = |set: &str| {
        let values = set.strip_prefix('(').and_then(|set| set.strip_suffix(')'));
        values.is_some_and(|values| values.split(',').all(|value| is_value(value.trim())))
    };
    let is_condition = rest.is_empty()
        || after(&["==", "!=", "="]).is_some_and(is_value)
        || after(&["<", ">"]).is_some_and(|number| number.parse::<u64>().is_ok())
        || after(&["in", "notin"]).is_some_and(is_set);
    is_label_key(key) && is_condition
}

fn is_label_key(key: &str) -> bool {
    let is_domain = |domain: &str| {
        domain.len() <= 253 && !domain.contains(|c: char| c == '_' || c.is_ascii_uppercase()) && domain.split('.').all(is_name)
    };
    key.split_once('/').map_or_else(|| is_name(key), |(domain, name)| is_domain(domain) && is_name(name))
}

fn is_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    name.len() <= 63
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || "-_.".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_have_the_syntax_of_kubernetes() {
        for text in ["", "a", "!a", "a=", "a = b, c!=d", "app.kubernetes.io/name==x", "a in (b, c),d notin (e),f", "a>1", "a in ()"] {
            assert!(is_label_selector(text), "{text}");
        }
        for text in ["a,", "a b", "a=b c", "a in b", "a in (b", "a>b", "=b", "a/b/c", "!a=b", "a: b", "A.b/c", "a=b&watch=1"] {
            assert!(!is_label_selector(text), "{text}");
        }
        for text in ["", "a=b", "a==b,c!=d,", r"a=b\,c\=d"] {
            assert!(is_field_selector(text), "{text}");
        }
        for text in ["a", "a=b,c", "a=b=c", r"a=\b"] {
            assert!(!is_field_selector(text), "{text}");
        }
    }
}
