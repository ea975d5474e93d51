//! Email: the SMTP server, and the headers and bodies of a mail.

use super::client::parse_tls;
use super::error::{Cause, ConfigError, Fault, Findings, RenderError};
use super::limit::{Limit, Markup};
use super::render::Expander;
use super::section::{Section, template_call};
use super::{Content, Global, Mailbox};
use http_config::{Secret, TlsConfig, canonical_header, is_header_name};
use std::collections::BTreeMap;
use yaml::Node;

const KEYS: &str = "send_resolved to from hello smarthost auth_username auth_password auth_password_file auth_secret auth_secret_file \
                    auth_identity headers html text require_tls tls_config force_implicit_tls threading";
const IMPLICIT_TLS_PORT: u16 = 465;
/// Fits the longest line that SMTP allows, even without a space to fold it at.
const SUBJECT: Limit = Limit::chars(988);
/// Encoded, both parts together stay below the 10 MB that many servers allow.
const TEXT: Limit = Limit::bytes(1 << 20);
const HTML: Limit = Limit { markup: Markup::Html, ..Limit::bytes(2 << 20) };

/// An SMTP server and the credentials for it. Empty text means that a setting is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SmtpServer {
    /// The host name or IP address.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The name in `EHLO`.
    pub hello: String,
    /// Whether the connection starts with a TLS handshake.
    pub is_tls_implicit: bool,
    /// Whether `STARTTLS` is used, unless TLS is implicit.
    pub is_tls_required: bool,
    /// The settings of TLS.
    pub tls: TlsConfig,
    /// The user. Without one, the client does not authenticate.
    pub username: String,
    /// The password for `PLAIN` and `LOGIN`.
    pub password: Secret,
    /// The secret for `CRAM-MD5`.
    pub secret: Secret,
    /// The authorization identity for `PLAIN`.
    pub identity: String,
}

/// A mail before its MIME encoding.
#[derive(Clone, Debug)]
pub struct Mail {
    /// The server that it is submitted to.
    pub server: SmtpServer,
    /// The sender of the envelope.
    pub from: Mailbox,
    /// The recipients of the envelope. There is at least one.
    pub to: Vec<Mailbox>,
    /// The headers by canonical name. Names are well formed. Values are arbitrary text and must be encoded.
    pub headers: BTreeMap<String, String>,
    /// The plain text part.
    pub text: Option<String>,
    /// The HTML part.
    pub html: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Threading {
    Off,
    ByGroup,
    ByGroupAndDay,
}

#[derive(Debug)]
pub(super) struct Email {
    pub(super) server: SmtpServer,
    from: String,
    to: String,
    headers: BTreeMap<String, String>,
    text: String,
    html: String,
    threading: Threading,
}

impl Email {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "email_configs", &[KEYS], findings)?;
        let to = section.required("to", "missing to address in email config")?;
        let mut headers = BTreeMap::new();
        for (name, value) in section.text_map("headers")? {
            let name = canonical_header(&name);
            if !is_header_name(&name) {
                section.refuse("headers", "a header name is malformed", findings);
            }
            if headers.insert(name.clone(), value).is_some() {
                return Err(Cause::DuplicateHeader { name }.at(section.line_of("headers")));
            }
        }
        let threading = threading(&section, &headers, findings)?;
        let server = server(&section, global, findings)?;
        let from = section.inherited("from", &global.smtp_from)?;
        section.ensure(!from.is_empty(), "from", "no global SMTP from set")?;
        for (key, text, error) in [("from", &from, sender(&from).err()), ("to", &to, recipients(&to).err())] {
            let fault = |error| Fault { line: section.line_of(key), destination: "email", error };
            findings.faults.extend(error.filter(|_| !text.contains("{{")).map(fault));
        }
        for (name, default) in [("Subject", &template_call("email.default.subject")), ("To", &to), ("From", &from)] {
            headers.entry(name.to_owned()).or_insert_with(|| default.clone());
        }
        Ok(Self {
            server,
            from,
            to,
            headers,
            text: section.text("text")?,
            html: section.template("html", "email.default.html")?,
            threading,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let notification = expander.notification();
        let now = jiff::Timestamp::from_millisecond(notification.now_ms).unwrap_or_default();
        let mut headers = BTreeMap::from([
            ("Message-Id".to_owned(), format!("<{}@flotilla>", notification.id)),
            ("X-Notification-Id".to_owned(), notification.id.to_owned()),
            ("Date".to_owned(), now.strftime("%a, %d %b %Y %H:%M:%S +0000").to_string()),
        ]);
        for (name, template) in &self.headers {
            let value = if name == "Subject" { expander.line("subject", template, SUBJECT) } else { expander.text("headers", template) };
            headers.insert(name.clone(), value?);
        }
        let day = match self.threading {
            Threading::Off => None,
            Threading::ByGroup => Some(String::new()),
            Threading::ByGroupAndDay => Some(now.strftime("%Y-%m-%d").to_string()),
        };
        if let Some(day) = day {
            let root = format!("<alert-{}-{day}@alertmanager>", &expander.group_hash()[..16]);
            headers.extend([("References".to_owned(), root.clone()), ("In-Reply-To".to_owned(), root)]);
        }
        Ok(Content::Mail(Box::new(Mail {
            server: self.server.clone(),
            from: sender(&expander.address("from", &self.from)?)?,
            to: recipients(&expander.address("to", &self.to)?)?,
            headers,
            text: (!self.text.is_empty()).then(|| expander.body("text", &self.text, TEXT)).transpose()?.map(|body| body.text),
            html: (!self.html.is_empty()).then(|| expander.body("html", &self.html, HTML)).transpose()?.map(|body| body.text),
        })))
    }
}

fn sender(text: &str) -> Result<Mailbox, RenderError> {
    Mailbox::parse_single(text).map_err(|error| RenderError::Address { field: "from", error })
}

fn recipients(text: &str) -> Result<Vec<Mailbox>, RenderError> {
    Mailbox::parse_list(text).map_err(|error| RenderError::Address { field: "to", error })
}

/// Reads `host:port`. Alertmanager also accepts the name of a service as the port.
pub(super) fn smarthost(section: &Section<'_>, key: &str) -> Result<Option<(String, u16)>, ConfigError> {
    let text = section.text(key)?;
    let split = || {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).or(Some(host).filter(|host| !host.contains(':')))?;
        let port = match port {
            "smtp" => 25,
            "smtps" | "submissions" => IMPLICIT_TLS_PORT,
            "submission" => 587,
            number => number.parse().ok()?,
        };
        Some((if host.is_empty() { "localhost" } else { host }.to_owned(), port))
    };
    (!text.is_empty())
        .then(|| split().ok_or_else(|| section.mismatch(key, "a host and a port, such as smtp.example.org:587").into()))
        .transpose()
}

fn server(section: &Section<'_>, global: &Global, findings: &mut Findings) -> Result<SmtpServer, ConfigError> {
    let defaults = &global.smtp;
    let (host, port) = smarthost(section, "smarthost")?.unwrap_or_else(|| (defaults.host.clone(), defaults.port));
    section.ensure(!host.is_empty(), "smarthost", "no global SMTP smarthost set")?;
    Ok(SmtpServer {
        host,
        port,
        hello: section.inherited("hello", &defaults.hello)?,
        is_tls_implicit: section
            .optional_bool("force_implicit_tls")?
            .or(global.smtp_force_implicit_tls)
            .unwrap_or(port == IMPLICIT_TLS_PORT),
        is_tls_required: section.optional_bool("require_tls")?.unwrap_or(defaults.is_tls_required),
        tls: parse_tls(section, "tls_config", findings)?.unwrap_or_else(|| defaults.tls.clone()),
        username: section.inherited("auth_username", &defaults.username)?,
        password: section.given_secret("auth_password")?.unwrap_or_else(|| defaults.password.clone()),
        secret: section.given_secret("auth_secret")?.unwrap_or_else(|| defaults.secret.clone()),
        identity: section.inherited("auth_identity", &defaults.identity)?,
    })
}

fn threading(parent: &Section<'_>, headers: &BTreeMap<String, String>, findings: &mut Findings) -> Result<Threading, ConfigError> {
    let Some(section) = parent.child("threading", &["enabled thread_by_date"], findings)? else { return Ok(Threading::Off) };
    if !section.bool_or("enabled", false)? {
        return Ok(Threading::Off);
    }
    let rule = "conflicting configuration: threading.enabled conflicts with custom References header";
    section.ensure(!headers.contains_key("References"), "enabled", rule)?;
    let rule = "conflicting configuration: threading.enabled conflicts with custom In-Reply-To header";
    section.ensure(!headers.contains_key("In-Reply-To"), "enabled", rule)?;
    match section.text("thread_by_date")?.as_str() {
        "none" => Ok(Threading::ByGroup),
        "daily" => Ok(Threading::ByGroupAndDay),
        _ => Err(section.mismatch("thread_by_date", "either 'none' or 'daily'").into()),
    }
}
