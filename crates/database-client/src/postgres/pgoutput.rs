//! Parses a replication stream in version 1 of the `pgoutput` protocol, which sends only committed transactions.

use bytes::{Buf, BufMut, Bytes};
use weir_types::Result;

use super::wire::{malformed, take};

/// The start of PostgreSQL's epoch, 2000-01-01, in Unix time.
const EPOCH_MS: i64 = 946_684_800_000;

/// A message of the stream. Tables are identified by their OIDs.
#[derive(Debug, PartialEq, Eq)]
pub enum Message {
    /// The server's progress.
    Keepalive {
        /// Outside a transaction, all commits before this position have been sent.
        sent_lsn: u64,
    },
    /// The start of a transaction.
    Begin {
        /// The start of its commit record.
        commit_lsn: u64,
        /// The Unix time of the commit.
        commit_time_ms: i64,
        /// Its id, without the epoch.
        xid: u32,
    },
    /// The end of a transaction.
    Commit {
        /// The end of its commit record.
        end_lsn: u64,
    },
    /// The definition of a table for the changes that follow.
    Relation(Relation),
    /// A new row.
    Insert(u32, Tuple),
    /// The old and the new row. Without `REPLICA IDENTITY FULL`, the old row has only the key, or is omitted.
    Update(u32, Option<Tuple>, Tuple),
    /// A deleted row, or its key.
    Delete(u32, Tuple),
    /// The tables of a `TRUNCATE`.
    Truncate(Vec<u32>),
    /// The name of a type or of a replication origin.
    Annotation,
}

/// The definition of a table.
#[derive(Debug, PartialEq, Eq)]
pub struct Relation {
    /// The table's OID.
    pub oid: u32,
    /// The table's name with its schema.
    pub name: String,
    /// Whether the table has `REPLICA IDENTITY FULL`.
    pub has_full_identity: bool,
    /// The columns of its tuples.
    pub columns: Vec<RelationColumn>,
}

/// A column of a [`Relation`].
#[derive(Debug, PartialEq, Eq)]
pub struct RelationColumn {
    /// The column's name.
    pub name: String,
    /// The OID of its type.
    pub type_oid: u32,
    /// Whether old rows contain the column.
    pub is_identity: bool,
}

impl Message {
    /// Parses the body of a `CopyData` message.
    pub(super) fn parse(mut body: Bytes) -> Result<Self> {
        let input = &mut body;
        match take(input)? {
            [b'k'] => return Ok(Self::Keepalive { sent_lsn: u64::from_be_bytes(take(input)?) }),
            [b'w'] => take::<24>(input)?,
            _ => return Err(malformed()),
        };
        Ok(match take(input)? {
            [b'B'] => Self::Begin {
                commit_lsn: u64::from_be_bytes(take(input)?),
                commit_time_ms: i64::from_be_bytes(take(input)?).div_euclid(1000) + EPOCH_MS,
                xid: take_u32(input)?,
            },
            [b'C'] => {
                let _flags_and_commit_lsn = take::<9>(input)?;
                Self::Commit { end_lsn: u64::from_be_bytes(take(input)?) }
            }
            [b'R'] => Self::Relation(take_relation(input)?),
            [b'I'] => Self::Insert(take_u32(input)?, take_tuple(input)?),
            [b'U'] => {
                let oid = take_u32(input)?;
                let old = if input.first() == Some(&b'N') { None } else { Some(take_tuple(input)?) };
                let mut new = take_tuple(input)?;
                if let Some(old) = &old
                    && new.has_unchanged
                {
                    new = new.completed_from(old);
                }
                Self::Update(oid, old, new)
            }
            [b'D'] => Self::Delete(take_u32(input)?, take_tuple(input)?),
            [b'T'] => {
                let count = take_u32(input)?;
                let _options = take::<1>(input)?;
                Self::Truncate((0..count).map(|_| take_u32(input)).collect::<Result<_>>()?)
            }
            [b'Y' | b'O'] => Self::Annotation,
            _ => return Err(malformed()),
        })
    }
}

/// Returns the Unix time at which the server sent the body of a `CopyData` message, unless it is a keepalive.
pub(super) fn send_time_ms(body: &[u8]) -> Option<i64> {
    let micros = body.strip_prefix(b"w")?.get(16..)?.first_chunk()?;
    Some(i64::from_be_bytes(*micros).div_euclid(1000) + EPOCH_MS)
}

/// The values of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tuple {
    values: Bytes,
    has_unchanged: bool,
}

/// A value of a [`Tuple`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// NULL, or a column of an old row that is not part of the replica identity.
    Null,
    /// An out-of-line (TOAST) value that an update did not change, and that the old row does not contain either.
    Unchanged,
    /// A value in text format.
    Text(&'a [u8]),
}

impl Tuple {
    /// Returns the values in the order of the relation's columns.
    pub fn values(&self) -> impl Iterator<Item = Value<'_>> {
        let mut rest = &self.values[..];
        // The values were validated when the message was parsed.
        std::iter::from_fn(move || take_tagged_value(&mut rest))
    }

    /// Returns whether any value is [`Value::Unchanged`].
    pub fn has_unchanged(&self) -> bool {
        self.has_unchanged
    }

    fn completed_from(&self, old: &Self) -> Self {
        let value = |pair| match pair {
            (Value::Unchanged, old @ Value::Text(_)) => old,
            (new, _) => new,
        };
        self.values().zip(old.values()).map(value).collect()
    }
}

impl<'a> FromIterator<Value<'a>> for Tuple {
    fn from_iter<I: IntoIterator<Item = Value<'a>>>(given: I) -> Self {
        let mut values = Vec::new();
        let mut has_unchanged = false;
        for value in given {
            match value {
                Value::Text(text) => {
                    values.put_u8(b't');
                    values.put_u32(text.len() as u32);
                    values.put_slice(text);
                }
                Value::Null => values.put_u8(b'n'),
                Value::Unchanged => {
                    values.put_u8(b'u');
                    has_unchanged = true;
                }
            }
        }
        Self { values: values.into(), has_unchanged }
    }
}

fn take_tuple(input: &mut Bytes) -> Result<Tuple> {
    let [b'N' | b'K' | b'O', count @ ..] = take::<3>(input)? else { return Err(malformed()) };
    let mut rest = &input[..];
    let mut has_unchanged = false;
    for _ in 0..u16::from_be_bytes(count) {
        has_unchanged |= take_tagged_value(&mut rest).ok_or_else(malformed)? == Value::Unchanged;
    }
    let length = input.len() - rest.len();
    Ok(Tuple { values: input.split_to(length), has_unchanged })
}

#[inline]
fn take_tagged_value<'a>(input: &mut &'a [u8]) -> Option<Value<'a>> {
    match input.split_off_first()? {
        b't' => {
            let (length, rest) = input.split_first_chunk()?;
            *input = rest;
            input.split_off(..u32::from_be_bytes(*length) as usize).map(Value::Text)
        }
        b'n' => Some(Value::Null),
        b'u' => Some(Value::Unchanged),
        _ => None,
    }
}

fn take_relation(input: &mut Bytes) -> Result<Relation> {
    let oid = take_u32(input)?;
    let name = format!("{}.{}", take_string(input)?, take_string(input)?);
    let [identity] = take(input)?;
    let mut columns = Vec::new();
    for _ in 0..u16::from_be_bytes(take(input)?) {
        let [flags] = take(input)?;
        columns.push(RelationColumn {
            name: take_string(input)?,
            type_oid: take_u32(input)?,
            is_identity: flags & 1 == 1,
        });
        let _type_modifier = take_u32(input)?;
    }
    Ok(Relation { oid, name, has_full_identity: identity == b'f', columns })
}

fn take_u32(input: &mut Bytes) -> Result<u32> {
    take(input).map(u32::from_be_bytes)
}

fn take_string(input: &mut Bytes) -> Result<String> {
    let length = input.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
    let text = String::from_utf8_lossy(&input[..length]).into_owned();
    input.advance(length + 1);
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPDATE: &[u8] = b"U\0\0\0\x07O\0\x03t\0\0\0\x01at\0\0\0\x01bnN\0\x03nuu";
    const RELATION: &[u8] = b"R\0\0\0\x07s\0t\0f\0\x01\x01id\0\0\0\0\x17\0\0\0\0";

    fn parse(payload: &[u8]) -> Result<Message> {
        Message::parse([&b"w"[..], &[0; 24], payload].concat().into())
    }

    #[test]
    fn unchanged_values_are_taken_from_the_old_row_if_it_has_them() {
        let Ok(Message::Update(7, Some(_), new)) = parse(UPDATE) else { panic!("not an update") };
        assert_eq!(new.values().collect::<Vec<_>>(), [Value::Null, Value::Text(b"b"), Value::Unchanged]);
    }

    #[test]
    fn truncated_messages_are_rejected_and_flipped_bits_cause_no_panic() {
        for payload in [UPDATE, RELATION, b"T\0\0\0\x01\0\0\0\0\x07"] {
            assert!(parse(payload).is_ok());
            for index in 0..payload.len() {
                assert!(parse(&payload[..index]).is_err());
                for bit in 0..8 {
                    let mut damaged = payload.to_vec();
                    damaged[index] ^= 1 << bit;
                    drop(parse(&damaged));
                }
            }
        }
    }
}
