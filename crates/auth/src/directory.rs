//! Principals and their policies, as plain data that is replicated.
//!
//! A directory changes by [`Command`]s alone. [`Directory::apply`] is a function of the directory and the command: there is no clock, no
//! randomness and no order of a hash map in it, ids and times are in the command. What it reads of policies depends on the binary, so
//! whoever teaches it a new element must hold that back until all nodes know it.
//!
//! Secrets of access keys must be had in the clear to verify a signature, so they are stored sealed by the caller; secrets of API tokens
//! are stored as hashes.

mod apply;
mod command;
mod limits;
mod record;

#[cfg(test)]
mod tests;

pub use command::{Command, Entity, Fact, Holder, Outcome};
pub use limits::*;
pub use record::{AccessKey, Attached, EndedSession, Group, Role, SEALED_BYTES_MAX, SealedSecret, TokenRecord, User};

use crate::arn::Home;
use crate::id::Id;
use crate::policy::{NamedPolicy, Policy, PolicyDocument, managed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everyone and everything that can be allowed something.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Directory {
    /// Users by name.
    pub users: BTreeMap<String, User>,
    /// Groups by name.
    pub groups: BTreeMap<String, Group>,
    /// Roles by name.
    pub roles: BTreeMap<String, Role>,
    /// Policies by name; the managed ones are not among them.
    pub policies: BTreeMap<String, PolicyDocument>,
    /// Access keys by id.
    pub keys: BTreeMap<Id, AccessKey>,
    /// API tokens by id.
    pub tokens: BTreeMap<Id, TokenRecord>,
    /// Keys of session tokens by number: the highest seals, all open.
    #[serde(deserialize_with = "numbered_keys")]
    pub session_keys: BTreeMap<u32, SealedSecret>,
    /// Sessions of the web UI that were signed out before they expired. Binaries before feature level 9 cannot read the field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ended_sessions: BTreeMap<Id, EndedSession>,
}

/// Inside a tagged enum, such as a command, serde does not convert the keys of a JSON object to numbers.
fn numbered_keys<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<u32, SealedSecret>, D::Error> {
    let mut keys = BTreeMap::new();
    for (number, key) in BTreeMap::<String, SealedSecret>::deserialize(deserializer)? {
        keys.insert(number.parse::<u32>().map_err(<D::Error as serde::de::Error>::custom)?, key);
    }
    Ok(keys)
}

impl Directory {
    /// The policy of that name, managed or not.
    #[must_use]
    pub fn policy(&self, name: &str) -> Option<&PolicyDocument> {
        self.policies.get(name).or_else(|| managed(name))
    }

    /// Disables every access key, token and role, and removes the keys of sessions.
    pub fn disable_credentials(&mut self) {
        self.keys.values_mut().for_each(|key| key.is_active = false);
        self.tokens.values_mut().for_each(|token| token.is_disabled = true);
        self.roles.values_mut().for_each(|role| role.is_disabled = true);
        self.session_keys.clear();
    }

    /// Returns the stored policies that grant or narrow access: named ones, inline ones, and those of tokens.
    pub fn documents(&self) -> impl Iterator<Item = &PolicyDocument> {
        let (users, groups) = (self.users.values().map(|user| &user.attached), self.groups.values().map(|group| &group.attached));
        let inline =
            users.chain(groups).chain(self.roles.values().map(|role| &role.attached)).flat_map(|attached| attached.inline.values());
        self.policies.values().chain(inline).chain(self.tokens.values().filter_map(|token| token.policy.as_ref()))
    }

    /// Returns the names of the stored policies that [single out](Policy::singles_out) the workspace `id`: `policy/NAME`,
    /// `user/USER/NAME` and likewise for other inline policies, and `token/ID`.
    #[must_use]
    pub fn policies_for_workspace(&self, home: &Home, id: &str) -> Vec<String> {
        let users = self.users.iter().map(|(name, user)| ("user", name, &user.attached));
        let groups = self.groups.iter().map(|(name, group)| ("group", name, &group.attached));
        let holders = users.chain(groups).chain(self.roles.iter().map(|(name, role)| ("role", name, &role.attached)));
        let inline = holders.flat_map(|(kind, holder, attached)| {
            attached.inline.iter().map(move |(name, document)| (format!("{kind}/{holder}/{name}"), document))
        });
        let of_tokens = self.tokens.iter().filter_map(|(token, record)| Some((format!("token/{token}"), record.policy.as_ref()?)));
        let all = self.policies.iter().map(|(name, document)| (format!("policy/{name}"), document)).chain(inline).chain(of_tokens);
        all.filter(|(_, document)| document.policy().singles_out(home, id)).map(|(name, _)| name).collect()
    }

    /// The access keys of a user. Costs a walk over all keys.
    pub fn keys_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = (&'a Id, &'a AccessKey)> {
        self.keys.iter().filter(move |(_, key)| key.user == user)
    }

    /// The API tokens of a user. Costs a walk over all tokens.
    pub fn tokens_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = (&'a Id, &'a TokenRecord)> {
        self.tokens.iter().filter(move |(_, token)| token.user == user)
    }

    /// The names of the users in a group. Costs a walk over all users.
    pub fn members<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a str> {
        self.users.iter().filter(move |(_, user)| user.groups.contains(group)).map(|(name, _)| name.as_str())
    }

    /// The policies of a user and of its groups.
    pub(crate) fn policies_of_user<'a>(&'a self, user: &'a User) -> Vec<NamedPolicy<'a>> {
        let groups = user.groups.iter().filter_map(|name| self.groups.get(name)).map(|group| &group.attached);
        std::iter::once(&user.attached).chain(groups).flat_map(|attached| self.policies_of(attached)).collect()
    }

    /// The policies that are attached to something.
    pub(crate) fn policies_of<'a>(&'a self, attached: &'a Attached) -> impl Iterator<Item = NamedPolicy<'a>> {
        let by_name = attached.policies.iter().filter_map(|name| Some((name.as_str(), self.policy(name)?.policy())));
        by_name.chain(attached.inline.iter().map(|(name, document)| -> (&str, &Policy) { (name, document.policy()) }))
    }
}
