//! Checks the histories of concurrent clients for linearizability (Herlihy and Wing): each operation must take effect
//! at one instant between its call and its response, and each response must be consistent with the earlier operations.
//!
//! Clients operate on independent values, such as a limit, the job of a request, or a snapshot's label, and each value
//! has its own history. The checker processes calls and responses in time order and tracks all possible states. As in
//! Gavin Lowe's just-in-time linearization, it applies an operation only when a response requires it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// The value of a key, or `None` if the key is absent.
pub type Value = Option<String>;

/// A client's operation, with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets the value unconditionally.
    Write(Value),
    /// Observes this value.
    Read(Value),
    /// Sets the value if the key is absent, and then observes this value. This models an idempotent request.
    Claim(String),
}

impl Operation {
    /// Returns the value after the operation, or `None` if its result is impossible given `before`.
    fn step(&self, before: &Value) -> Option<Value> {
        match self {
            Operation::Write(value) => Some(value.clone()),
            Operation::Read(value) => (value == before).then(|| value.clone()),
            Operation::Claim(value) => {
                before.as_ref().is_none_or(|before| before == value).then(|| Some(value.clone()))
            }
        }
    }
}

/// An operation and the interval in which it was in flight.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The client that made the request.
    pub client: String,
    /// The key that the operation accessed.
    pub key: String,
    /// The operation and its result.
    pub operation: Operation,
    /// The time just before the request.
    pub called: Instant,
    /// The time just after the response. `None` if it is unknown whether or when the operation takes effect.
    pub answered: Option<Instant>,
}

/// A shared history of the operations of several clients.
#[derive(Clone, Debug, Default)]
pub struct Recorder(Arc<Mutex<Vec<Entry>>>);

impl Recorder {
    /// Records an operation that started at `called`. It completed just now if `answered` is set, and otherwise its
    /// outcome is unknown.
    pub fn record(&self, client: &str, key: &str, operation: Operation, called: Instant, answered: bool) {
        let answered = answered.then(Instant::now);
        let entry = Entry { client: client.to_owned(), key: key.to_owned(), operation, called, answered };
        self.0.lock().expect("no test panics with it").push(entry);
    }

    /// Returns all recorded operations.
    pub fn entries(&self) -> Vec<Entry> {
        self.0.lock().expect("no test panics with it").clone()
    }
}

/// Checks that the history of every key is linearizable. Each key is initially absent.
///
/// # Errors
/// Describes the first response that fits no linearization, and the operations in flight at that time.
pub fn check(entries: &[Entry]) -> Result<(), String> {
    let mut keys: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    for entry in entries {
        keys.entry(&entry.key).or_default().push(entry);
    }
    keys.values().try_for_each(|entries| check_key(entries))
}

/// A candidate state: a value, and the in-flight operations that have taken effect to produce it.
type Possible = (Value, BTreeSet<usize>);

fn check_key(entries: &[&Entry]) -> Result<(), String> {
    let calls = entries.iter().enumerate().map(|(index, entry)| (entry.called, false, index));
    let answers = entries.iter().enumerate().filter_map(|(index, entry)| Some((entry.answered?, true, index)));
    let mut events: Vec<(Instant, bool, usize)> = calls.chain(answers).collect();
    // At equal times, calls sort before responses, so such operations count as concurrent.
    events.sort();
    let mut under_way = BTreeSet::new();
    let mut possible: HashSet<Possible> = HashSet::from([(None, BTreeSet::new())]);
    for (_, is_answer, index) in events {
        if !is_answer {
            under_way.insert(index);
            continue;
        }
        let before: BTreeSet<Value> = possible.iter().map(|(value, _)| value.clone()).collect();
        possible = taking_effect(possible, index, &under_way, entries);
        if possible.is_empty() {
            let others: Vec<&&Entry> = under_way.iter().map(|other| &entries[*other]).collect();
            return Err(format!(
                "{:?} fits no order: before it were possible {before:?}; under way: {others:#?}",
                entries[index]
            ));
        }
        under_way.remove(&index);
    }
    Ok(())
}

/// Returns the candidate states after `wanted` takes effect, possibly preceded by other in-flight operations.
fn taking_effect(
    possible: HashSet<Possible>,
    wanted: usize,
    under_way: &BTreeSet<usize>,
    entries: &[&Entry],
) -> HashSet<Possible> {
    let mut left: Vec<Possible> = possible.into_iter().collect();
    let mut seen: HashSet<Possible> = left.iter().cloned().collect();
    let mut after = HashSet::new();
    while let Some((value, mut done)) = left.pop() {
        if done.remove(&wanted) {
            after.insert((value, done));
            continue;
        }
        for next in under_way.difference(&done) {
            if let Some(value) = entries[*next].operation.step(&value) {
                let mut done = done.clone();
                done.insert(*next);
                let reached = (value, done);
                if seen.insert(reached.clone()) {
                    left.push(reached);
                }
            }
        }
    }
    after
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Checks a history of one key. Each operation has its call time and its response time.
    fn checked(operations: &[(Operation, u64, Option<u64>)]) -> Result<(), String> {
        let begun = Instant::now();
        let at = |ms: u64| begun + Duration::from_millis(ms);
        let entry = |(operation, called, answered): &(Operation, u64, Option<u64>)| Entry {
            client: String::new(),
            key: "k".to_owned(),
            operation: operation.clone(),
            called: at(*called),
            answered: answered.map(at),
        };
        check(&operations.iter().map(entry).collect::<Vec<_>>())
    }

    fn write(value: &str) -> Operation {
        Operation::Write(Some(value.to_owned()))
    }

    fn read(value: &str) -> Operation {
        Operation::Read(Some(value.to_owned()).filter(|value| !value.is_empty()))
    }

    fn claim(value: &str) -> Operation {
        Operation::Claim(value.to_owned())
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        checked(&[(read(""), 0, Some(1)), (write("a"), 2, Some(3)), (read("a"), 4, Some(5))]).unwrap();
        // While a write is in flight, reads may return the old value and then the new one.
        checked(&[(write("a"), 0, Some(9)), (read(""), 1, Some(2)), (read("a"), 3, Some(4))]).unwrap();
        // A later read determines the order of two concurrent writes.
        checked(&[(write("a"), 0, Some(5)), (write("b"), 0, Some(5)), (read("a"), 6, Some(7))]).unwrap();
        // An operation without a response may take effect late, or never.
        checked(&[(write("a"), 0, None), (write("b"), 1, Some(2)), (read("b"), 3, Some(4)), (read("a"), 5, Some(6))])
            .unwrap();
        checked(&[(claim("j"), 0, Some(5)), (claim("j"), 1, Some(2)), (read("j"), 3, Some(4))]).unwrap();
    }

    #[test]
    fn a_stale_read_is_caught() {
        checked(&[(write("a"), 0, Some(1)), (write("b"), 2, Some(3)), (read("a"), 4, Some(5))]).unwrap_err();
    }

    #[test]
    fn a_value_that_reverts_during_a_write_is_detected() {
        checked(&[(write("a"), 0, Some(9)), (read("a"), 1, Some(2)), (read(""), 3, Some(4))]).unwrap_err();
    }

    #[test]
    fn a_change_that_is_lost_or_carried_out_twice_is_caught() {
        checked(&[(write("a"), 0, Some(1)), (read(""), 2, Some(3))]).unwrap_err();
        // `a` reappears after it was acknowledged and overwritten, so the request was applied twice.
        let twice =
            [(write("a"), 0, Some(1)), (write("b"), 2, Some(3)), (read("b"), 4, Some(5)), (read("a"), 6, Some(7))];
        checked(&twice).unwrap_err();
    }

    #[test]
    fn two_jobs_for_one_request_are_caught() {
        checked(&[(claim("j"), 0, Some(5)), (claim("k"), 0, Some(5))]).unwrap_err();
    }

    #[test]
    fn long_histories_of_many_clients_are_checked_at_once() {
        let mut operations = Vec::new();
        for step in 0..5_000_u64 {
            let value = step.to_string();
            operations.push((write(&value), 10 * step, Some(10 * step + 5)));
            operations.push((read(&value), 10 * step + 6, Some(10 * step + 12)));
            operations.push((write(&value), 10 * step + 7, Some(10 * step + 9)));
        }
        checked(&operations).unwrap();
        operations.push((read("7"), 60_000, Some(60_001)));
        checked(&operations).unwrap_err();
    }
}
