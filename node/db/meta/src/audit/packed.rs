//! An entry of the audit log as memory holds it: the fields by which it is found, and the rest as compressed JSON.

use super::{Entry, Filter, last_name};
use auth::Action;
use auth::audit::{Class, Record, RequestId, STATUS_UNKNOWN};
use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use model::Timestamp;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The text that most entries share. It is never stored, so it can change.
const DICTIONARY: &[u8] = br#"
"decision":{"isAllowed":false,"error":"AccessDeniedException"},"status":403,"folded":"subject":"issuer":"https://","issuedKeyId":"
"principal":"arn:aws:sts::000000000000:assumed-role/","action":"sts:AssumeRoleWithWebIdentity","resource":"arn:aws:iam::000000000000:role/
"principal":"arn:aws:iam::000000000000:root"},"decision":{"isAllowed":true},"status":200,"action":"flotilla:","command":"POST /access/
"command":"PUT /workspaces/{workspaceId}/rulegroupsnamespaces/{name}","command":"POST /config/v1/rules/{namespace}","group":"
{"number":0,"store":1,"record":{"time":"1970-01-01T00:00:00Z","requestId":"00000000-0000-0000-0000-000000000000","who":{"principal":"arn:aws:iam::000000000000:user/
","accessKeyId":"AKIA"},"sourceIp":"10.","action":"aps:PutRuleGroupsNamespace","resource":"arn:aws:aps:us-east-1:000000000000:workspace/ws-
:000000000000:rulegroupsnamespace/default/","decision":{"isAllowed":true,"policy":"","sid":""},"status":202,"usage":{"bytes":0,"samples":0,"querySamplesProcessed":0},"details":{"command":"DELETE /","target":{"namespace":"","workspace":""}}}}"#;

/// An [`Entry`] without its number.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PackedEntry {
    time: Timestamp,
    request_id: RequestId,
    principal_hash: u32,
    subject_hash: u16,
    workspace_hash: u16,
    action: Action,
    class: Class,
    /// Whether the request has a status.
    pub(super) is_complete: bool,
    /// The entry, with zeros for the fields that would not compress.
    json: Arc<[u8]>,
}

impl PackedEntry {
    pub(super) fn new(store: u64, record: Record) -> Self {
        let Record { time, request_id, action, status, .. } = record;
        let principal_hash = record.who.principal.as_ref().map_or(0, |principal| hash(last_name(&principal.resource)));
        let subject_hash = hash(record.details.subject.as_deref().unwrap_or_default()) as u16;
        let (workspace_hash, class) = (hash(record.workspace().unwrap_or_default()) as u16, record.class());
        let rest = Entry { number: 0, store, record: Record { time: 0, request_id: RequestId([0; 16]), ..record } };
        let json = serde_json::to_vec(&rest).expect("audit records have only text keys");
        let json = compress_prepend_size_with_dict(&json, DICTIONARY).into();
        Self { time, request_id, principal_hash, subject_hash, workspace_hash, action, class, is_complete: status != STATUS_UNKNOWN, json }
    }

    pub(super) fn unpack(&self, number: u64) -> Entry {
        let json = decompress_size_prepended_with_dict(&self.json, DICTIONARY).expect("`new` has compressed it");
        let Entry { store, record, .. } = serde_json::from_slice(&json).expect("the record came from JSON, and `new` has encoded it");
        Entry { number, store, record: Record { time: self.time, request_id: self.request_id, ..record } }
    }

    /// Whether `filter` may take it. This is much cheaper than unpacking it.
    pub(super) fn may_match(&self, filter: &Filter) -> bool {
        let may_be_principal = |name: &str| hash(last_name(name)) == self.principal_hash || hash(name) as u16 == self.subject_hash;
        filter.takes_request(self.time, self.action, self.class)
            && filter.principal.as_deref().is_none_or(may_be_principal)
            && filter.workspace.as_deref().is_none_or(|id| hash(id) as u16 == self.workspace_hash)
    }

    pub(super) fn heap_bytes(&self) -> u64 {
        self.json.len() as u64
    }
}

fn hash(text: &str) -> u32 {
    xxh3_64(text.as_bytes()) as u32
}
