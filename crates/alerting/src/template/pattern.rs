//! The functions that take regular expressions.

use super::budget::Result;
use super::call::Call;
use super::{ExecuteCause, Value};
use model::lru::ByteLru;
use model::regex::Search;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

/// What the cache of compiled patterns holds, and what a pattern counts besides its program: the memory of its searches.
const CACHE_BYTES: u64 = 32 << 20;
const SEARCH_BYTES: u64 = 128 << 10;
/// Bytes of program for which a search pays once more for each byte of text, because the slowest engine visits every state.
const PROGRAM_BYTES_PER_PASS: usize = 128;
/// Each search after a match may read the rest of the text again. That is rare, so only this fraction is charged.
const RESCAN_DIVISOR: usize = 64;
/// Capturing groups that `reReplaceAll` tracks. A search needs memory for each group in each state.
const GROUPS_MAX: usize = 64;

/// Saves compiling a pattern for each alert. The budget is charged as if there were no cache, so results do not depend on it.
static CACHE: LazyLock<Mutex<ByteLru<String, Arc<Search>>>> = LazyLock::new(|| Mutex::new(ByteLru::new(CACHE_BYTES)));

/// The patterns that an execution has paid for.
#[derive(Default)]
pub(super) struct Patterns(RefCell<BTreeMap<String, Arc<Search>>>);

fn cached(pattern: &String) -> Result<Arc<Search>> {
    let cache = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(search) = cache().get(pattern) {
        return Ok(Arc::clone(search));
    }
    let search = Arc::new(Search::new(pattern).map_err(ExecuteCause::argument)?);
    cache().insert(pattern.clone(), Arc::clone(&search), search.cost() as u64 + SEARCH_BYTES);
    Ok(search)
}

/// Compiles the first argument. Returns it with the cost of searching one byte.
fn compile(call: &Call<'_>) -> Result<(Arc<Search>, usize)> {
    let pattern = call.text(0)?;
    let mut known = call.patterns.0.borrow_mut();
    let search = match known.get(pattern) {
        Some(search) => Arc::clone(search),
        None => {
            // A pattern that is refused as too large has cost the most, so the failure uses up the budget.
            let search = cached(&pattern.to_owned()).inspect_err(|_| drop(call.budget.bytes(usize::MAX)))?;
            call.budget.bytes(search.cost().saturating_mul(4))?;
            known.insert(pattern.to_owned(), Arc::clone(&search));
            search
        }
    };
    let passes = 1 + search.cost() / PROGRAM_BYTES_PER_PASS;
    Ok((search, passes))
}

pub(super) fn is_match(call: &Call<'_>) -> Result<Value> {
    let ((search, passes), text) = (compile(call)?, call.text(1)?);
    call.budget.bytes(text.len().saturating_mul(passes))?;
    Ok(search.is_match(text).into())
}

pub(super) fn replace_all(call: &Call<'_>) -> Result<Value> {
    let ((search, passes), replacement, text) = (compile(call)?, call.text(1)?, call.text(2)?);
    if search.groups() > GROUPS_MAX {
        return Err(ExecuteCause::argument(format_args!("the pattern has more than {GROUPS_MAX} capturing groups")));
    }
    call.budget.bytes(text.len().saturating_mul(passes * (1 + search.groups() / 8)))?;
    call.write(|out| {
        let mut searched = None;
        search.replace_all(text, replacement, |piece, offset| {
            if searched.replace(offset) != Some(offset) {
                call.budget.bytes(replacement.len() + (text.len() - offset).saturating_mul(passes) / RESCAN_DIVISOR)?;
            }
            out.push(piece)
        })
    })
}
