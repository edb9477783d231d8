//! Protobuf's rules for a field that occurs more than once, as it does when encoded messages are concatenated.
//!
//! The last value of a scalar wins, messages are merged, lists are concatenated, the last entry of a map key wins, and a
//! member of a `oneof` clears the other members. The reader handles scalars and lists as it goes. For the other cases, which
//! are rare, it calls [`normalize`] and reads the result instead.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;

use prost_reflect::MessageDescriptor;

use super::super::columns::Values;
use super::super::{Column, DecodeError};
use super::wire::{FIXED_32, FIXED_64, GROUP, GROUP_END, Input, LENGTH, VARINT, push_tag, push_varint};

/// Up to this many keys of a map are compared pairwise, which needs no allocation.
const PAIRWISE_KEYS_MAX: usize = 24;

/// Rewrites a message so that each singular field, `oneof` and map key occurs at most once. Nested messages are
/// concatenated, but not normalized themselves. Unknown fields are dropped.
#[cold]
pub(super) fn normalize(descriptor: &MessageDescriptor, message: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut out = Vec::with_capacity(message.len());
    let mut scalars: BTreeMap<u32, &[u8]> = BTreeMap::new();
    let mut messages: BTreeMap<u32, (u8, Vec<u8>)> = BTreeMap::new();
    let mut oneof_members: HashMap<i32, u32> = HashMap::new();
    let mut entries: Vec<&[u8]> = Vec::new();
    let mut entry_indexes: HashMap<(u32, MapKey<'_>), usize> = HashMap::new();
    let mut input = Input(message);
    while !input.0.is_empty() {
        let start = input.0;
        let (number, wire) = input.tag()?;
        let nested = match wire {
            LENGTH => Some(input.bytes()?),
            GROUP => Some(input.group(number)?),
            _ => input.skip(number, wire, 0).map(|()| None)?,
        };
        let encoded = input.since(start);
        let Some(field) = descriptor.get_field(number) else { continue };
        if let Some(oneof) = field.field_descriptor_proto().oneof_index
            && let Some(previous) = oneof_members.insert(oneof, number)
            && previous != number
        {
            scalars.remove(&previous);
            messages.remove(&previous);
        }
        match nested {
            _ if field.is_list() => out.extend_from_slice(encoded),
            Some(entry) if field.is_map() => {
                let index = *entry_indexes.entry((number, MapKey::of_entry(entry)?)).or_insert(entries.len());
                entries.resize(entries.len().max(index + 1), encoded);
                entries[index] = encoded;
            }
            Some(fields) if field.kind().as_message().is_some() => {
                messages.entry(number).or_insert((wire, Vec::new())).1.extend_from_slice(fields);
            }
            _ => _ = scalars.insert(number, encoded),
        }
    }
    out.extend(scalars.into_values().chain(entries).flatten());
    for (number, (wire, fields)) in messages {
        push_tag(number, wire, &mut out);
        if wire == LENGTH {
            push_varint(fields.len() as u64, &mut out);
        }
        out.extend_from_slice(&fields);
        if wire == GROUP {
            push_tag(number, GROUP_END, &mut out);
        }
    }
    Ok(out)
}

/// The key of an encoded map entry. An empty string and a missing key are the number 0.
#[derive(PartialEq, Eq, Hash)]
enum MapKey<'a> {
    Number(u64),
    String(&'a [u8]),
}

impl<'a> MapKey<'a> {
    fn of_entry(entry: &'a [u8]) -> Result<Self, DecodeError> {
        let mut key = Self::Number(0);
        let mut input = Input(entry);
        while !input.0.is_empty() {
            key = match input.tag()? {
                (1, VARINT) => Self::Number(input.varint()?),
                (1, FIXED_32) => Self::Number(u32::from_le_bytes(input.array()?).into()),
                (1, FIXED_64) => Self::Number(u64::from_le_bytes(input.array()?)),
                (1, LENGTH) => match input.bytes()? {
                    [] => Self::Number(0),
                    string => Self::String(string),
                },
                (number, wire) => input.skip(number, wire, 0).map(|()| key)?,
            };
        }
        Ok(key)
    }
}

/// Whether the map that is being appended to `column` has a key twice. False for a column of another type.
pub(super) fn has_duplicate_keys(column: &Column) -> bool {
    let Values::Maps(entries, ends) = &column.values else { return false };
    let rows = ends.last().map_or(0, |end| *end as usize)..entries[0].len();
    match &entries[0].values {
        Values::Texts(bytes, ends) => {
            has_duplicates(rows.map(|row| &bytes[ends[row] as usize..ends[row + 1] as usize]))
        }
        Values::Integers(values, _) => has_duplicates(values[rows].iter()),
        Values::Decimals(values) => has_duplicates(values[rows].iter()),
        Values::Booleans(values) => has_duplicates(rows.map(|row| values.get_bit(row))),
        _ => false,
    }
}

fn has_duplicates<T: Eq + Hash>(mut keys: impl ExactSizeIterator<Item = T> + Clone) -> bool {
    if keys.len() > PAIRWISE_KEYS_MAX {
        let mut seen = HashSet::with_capacity(keys.len());
        return !keys.all(|key| seen.insert(key));
    }
    while let Some(key) = keys.next() {
        if keys.clone().any(|other| other == key) {
            return true;
        }
    }
    false
}
