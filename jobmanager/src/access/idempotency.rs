//! Binds an idempotency key to the request that it was sent with.
//!
//! The leader receives the id `KEY.FINGERPRINT`, in which the fingerprint is a hash of the request. Two different
//! requests therefore never share a reply, even if they arrive together. Once a request has taken effect, its key is
//! rejected with any other fingerprint.

use prost::Message;
use weir_coordination::metadata::State;
use weir_types::ids::RequestId;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_128;

/// The prefix of the id under which the log records the declarations of a statement.
pub(crate) const DECLARATION_PREFIX: &str = "declare-";

const HASH_DIGITS: usize = 32;
/// A longer key is replaced by its hash, to leave room for the fingerprint and for prefixes.
const KEY_BYTES_MAX: usize = 64;

/// A hash of the kind of a request and of the fields that determine its effect. The log stores it, so the hash of a
/// request must stay the same in later releases.
pub(crate) struct Fingerprint(String);

impl Fingerprint {
    pub(super) fn of(kind: &str, request: &impl Message) -> Self {
        Self(hash(&[kind.as_bytes(), b"\0", &request.encode_to_vec()].concat()))
    }
}

/// Returns the id under which a request is executed.
///
/// # Errors
/// `INVALID_ARGUMENT` if another request with this key has taken effect.
pub(super) fn bind(state: &State, key: RequestId, fingerprint: &Fingerprint) -> Result<RequestId> {
    let stem = stem(&key);
    let bound = RequestId::new(format!("{stem}.{}", fingerprint.0))?;
    let mut is_taken = false;
    for (recorded, _) in state.requests.iter() {
        for id in [recorded.as_str()].into_iter().chain(recorded.as_str().strip_prefix(DECLARATION_PREFIX)) {
            if id == bound.as_str() {
                return Ok(bound);
            }
            // Earlier releases recorded the key alone.
            if id == key.as_str() {
                return Ok(key);
            }
            is_taken |= has_stem(id, &stem) && !state.has_failed(recorded);
        }
    }
    if is_taken {
        return Err(Error::invalid("the idempotency key was already used for a different request")
            .with_hint("Use a new key for each operation, and repeat a key only to retry the same request."));
    }
    Ok(bound)
}

/// Returns the id of the latest request with this key, or the key if there is none. `pending` are the requests in
/// progress, which may not be in the log yet.
pub(crate) fn find<'a>(
    state: &'a State,
    mut pending: impl Iterator<Item = &'a RequestId>,
    key: RequestId,
) -> RequestId {
    let stem = stem(&key);
    let recorded = state.requests.iter().filter(|(id, _)| has_stem(id.as_str(), &stem));
    let latest = recorded.max_by_key(|(_, answered)| answered.sequence).map(|(id, _)| id);
    pending.find(|id| has_stem(id.as_str(), &stem)).or(latest).cloned().unwrap_or(key)
}

/// Returns the part of a bound id that stands for the key.
fn stem(key: &RequestId) -> String {
    if key.as_str().len() > KEY_BYTES_MAX { hash(key.as_str().as_bytes()) } else { key.to_string() }
}

fn has_stem(id: &str, stem: &str) -> bool {
    let fingerprint = id.strip_prefix(stem).and_then(|rest| rest.strip_prefix('.'));
    fingerprint.is_some_and(|fingerprint| fingerprint.len() == HASH_DIGITS)
}

fn hash(bytes: &[u8]) -> String {
    format!("{:0HASH_DIGITS$x}", xxh3_128(bytes))
}

#[cfg(test)]
mod tests {
    use weir_coordination::metadata::{Answered, Applied, Reply, Requests};
    use weir_types::Code;

    use super::*;

    fn after(id: &str, reply: Reply) -> State {
        let requests = Requests::new([(id.parse().unwrap(), Answered { sequence: 0, reply })], 1);
        State { requests, ..State::default() }
    }

    fn bound(state: &State, key: &str, kind: &str) -> Result<String, Code> {
        let id = bind(state, key.parse().unwrap(), &Fingerprint::of(kind, &()));
        id.map(|id| id.to_string()).map_err(|error| error.code)
    }

    #[test]
    fn a_key_belongs_to_the_first_request_that_takes_effect() {
        for key in ["nightly", &"k".repeat(128)] {
            let [first, second] = ["savepoint", "stop"].map(|kind| bound(&State::default(), key, kind).unwrap());
            assert_ne!(first, second);
            for prefix in ["", DECLARATION_PREFIX] {
                let state = after(&format!("{prefix}{first}"), Ok(Applied::default()));
                assert_eq!(bound(&state, key, "savepoint").as_ref(), Ok(&first));
                assert_eq!(bound(&state, key, "stop"), Err(Code::InvalidArgument));
            }
            let state = after(&first, Err(Error::invalid("rejected")));
            assert_eq!(bound(&state, key, "stop"), Ok(second));
            assert_eq!(find(&state, std::iter::empty(), key.parse().unwrap()).as_str(), first);
        }
    }

    #[test]
    fn a_retry_finds_the_reply_of_an_earlier_release() {
        assert_eq!(bound(&after("nightly", Ok(Applied::default())), "nightly", "stop").unwrap(), "nightly");
    }
}
