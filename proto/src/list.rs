//! Splits long lists into replies that fit any client's message size limit, and joins them again.

use prost::Message;

use crate::pb::store::v1 as pb;

/// The target maximum size of a part. By default, clients reject messages larger than 4 MiB.
const PART_BYTES: usize = 1 << 20;

/// A reply that is a list, or a part of one.
pub trait List: Message + Default {
    /// Appends the entries of the next part.
    fn extend(&mut self, next: Self);
}

macro_rules! lists {
    ($($reply:ident { $($list:ident),+ }),+ $(,)?) => {$(
        impl List for pb::$reply {
            fn extend(&mut self, next: Self) {
                $(self.$list.extend(next.$list);)+
            }
        }
    )+};
}

lists! {
    ListStreamsReply { streams, unopened },
    ListGroupsReply { groups },
    ListTransactionsReply { transactions },
    ListPinsReply { pins, holds },
    ListBrokenPinsReply { pins },
}

/// Merges single-entry replies into parts. Always returns at least one part. A part exceeds the size limit only if it
/// has a single entry.
pub fn parts<L: List>(entries: impl IntoIterator<Item = L>) -> Vec<L> {
    let mut parts = vec![L::default()];
    let mut bytes = 0;
    for entry in entries {
        let more = entry.encoded_len();
        match parts.last_mut() {
            Some(part) if bytes == 0 || bytes + more <= PART_BYTES => {
                part.extend(entry);
                bytes += more;
            }
            _ => {
                parts.push(entry);
                bytes = more;
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str) -> pb::ListGroupsReply {
        pb::ListGroupsReply { groups: vec![pb::GroupInfo { name: name.to_owned(), ..pb::GroupInfo::default() }] }
    }

    #[test]
    fn a_list_is_cut_into_parts_that_a_message_holds_and_put_together_again() {
        let names: Vec<String> =
            (0..40_000).map(|number| format!("{number:0100}")).chain(["x".repeat(3 << 20)]).collect();
        let parts = parts(names.iter().map(|name| of(name)));
        assert_eq!(parts.len(), 5);
        let largest = parts.iter().rev().skip(1).map(Message::encoded_len).max();
        assert!(largest.is_some_and(|bytes| bytes <= PART_BYTES), "{largest:?}");
        let whole = parts.into_iter().fold(pb::ListGroupsReply::default(), |mut whole, part| {
            whole.extend(part);
            whole
        });
        assert!(whole.groups.iter().map(|group| &group.name).eq(&names));
    }

    #[test]
    fn an_empty_list_is_one_part() {
        assert_eq!(parts(Vec::<pb::ListGroupsReply>::new()), [pb::ListGroupsReply::default()]);
    }
}
