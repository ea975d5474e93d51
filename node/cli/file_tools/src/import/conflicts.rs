//! Describes samples that were left out, although they may be of the server whose samples cover them.

use model::time::format_time;
use model::{Labels, Timestamp};

/// The conflicting samples of one replica of a series.
#[derive(Debug)]
pub(super) struct Conflict {
    pub(super) samples: u64,
    pub(super) first_ms: Timestamp,
    /// The name of their replica.
    pub(super) own: String,
    /// The names of the replicas that may be the same server. There is at least one.
    pub(super) candidates: Vec<String>,
}

impl Conflict {
    fn advice(&self) -> String {
        let option = |other: &String| match (self.own.as_str(), other.as_str()) {
            ("", name) | (name, "") => format!("`--ha-replica-name={}` if it is {}", quoted(name), describe(other)),
            (own, name) => format!("`--ha-replica-alias={}={}` if it is {}", quoted(own), quoted(name), describe(other)),
        };
        let options: Vec<String> = self.candidates.iter().map(option).collect();
        format!("For {}, from {} on, pass {}.", describe(&self.own), format_time(self.first_ms), options.join(", or "))
    }
}

/// Says how to complete a series.
pub(super) fn message(labels: &Labels, conflicts: &[Conflict]) -> String {
    let advice: Vec<String> = conflicts.iter().map(Conflict::advice).collect();
    format!(
        "samples of {labels} lie between samples that may be of the same server. They are not needed if they are of another server. \
         Otherwise repeat the command, and later ones, with an option. {} An option applies to all series, and a wrong name interleaves \
         two servers, so use --match if it holds only for some, such as those of one cluster. This is the first series and day \
         with such samples: check the others with --match and --start, because they may need other options",
        advice.join(" ")
    )
}

fn describe(name: &str) -> String {
    if name.is_empty() { "the server without a replica label".to_owned() } else { format!("the HA replica {name:?}") }
}

/// Quotes a name for a shell, unless it needs no quotes.
fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:/".contains(c));
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}
