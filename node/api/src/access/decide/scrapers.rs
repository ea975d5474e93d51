//! What the operations of scrapers need besides their own action.

use super::Decider;
use crate::access::subject::Subject;
use crate::routes::{Endpoint, Operation};
use auth::Action;
use auth::policy::Denial;

impl Decider<'_> {
    /// Returns why the principal may not have `source` scraped into `workspace`. A scraper runs without a principal, so it cannot apply
    /// a label scope.
    pub(crate) fn scraper_denial(&self, source: &str, workspace: &str) -> Option<String> {
        let home = self.view.home;
        let using = Subject { resource: home.scrape_source(source).into(), ..Subject::plain(Action::UseScrapeSource, None, home) };
        self.decide(None, &using).denial.or_else(|| {
            let write = self.decide(Some(Endpoint::RemoteWrite), &Subject::plain(Action::RemoteWrite, Some(workspace), home));
            // That rule keeps the root key out of senders, and a scraper holds no key.
            let denial = write.denial.filter(|_| write.decision.denial != Some(Denial::RootMustNotWrite));
            let restricted = || format!("{} is allowed for only some series of workspace {workspace}", Action::RemoteWrite);
            denial.or_else(|| (!write.writes.is_all()).then(restricted))
        })
    }

    /// Whether a principal that may describe a scraper may see its configuration.
    pub(crate) fn shows_scraper(&self, subject: &Subject, source: &str, workspace: &str) -> bool {
        self.is_named_or(subject, |replacer| {
            let update = Subject { action: Action::UpdateScraper, ..subject.clone() };
            replacer.decide(Some(Endpoint::Control(Operation::UpdateScraper)), &update).is_allowed()
                && replacer.scraper_denial(source, workspace).is_none()
        })
    }

    /// Whether a list must leave out a scraper, because the list's action is denied on its workspace.
    pub(crate) fn hides_scraper(&self, list: &Subject, id: &str, workspace: &str) -> bool {
        let subject = Subject { resource: self.view.home.scraper(id).into(), workspace: Some(workspace.to_owned()), ..list.clone() };
        self.alias_denial(Endpoint::Control(Operation::ListScrapers), &subject).is_some()
    }
}
