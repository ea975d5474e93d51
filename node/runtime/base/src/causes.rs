//! The causes of an error.

use std::error::Error;
use std::io;

/// Returns `error` and its causes.
pub fn error_chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // `io::Error::source` skips the error that it wraps.
    std::iter::successors(Some(error), |error| match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => (*error).source(),
    })
}

/// Joins the messages of `error` and its causes with colons. A cause that is already quoted is left out.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let join = |text: String, cause: String| if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    error_chain(error).map(ToString::to_string).reduce(join).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Wrapper(&'static str, #[source] io::Error);

    #[test]
    fn each_cause_is_found_and_named_once() {
        let error = Wrapper("request", io::Error::other(Wrapper("connect", io::ErrorKind::TimedOut.into())));
        assert_eq!(error_chain(&error).filter(|cause| cause.is::<Wrapper>()).count(), 2);
        assert_eq!(with_causes(&error), "request: connect: timed out");
    }
}
