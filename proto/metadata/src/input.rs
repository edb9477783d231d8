//! Converts the ownership of replication slots to and from their replicated forms.

use weir_types::input::{ReplicationSlotId, SlotOwnership};
use weir_types::{Error, Result};

use super::required;
use crate::pb;

pub(super) fn slot_to_pb(slot: &ReplicationSlotId, ownership: Option<&SlotOwnership>) -> pb::OwnedSlot {
    let ownership = ownership.map(|ownership| pb::SlotOwnership {
        namespace: ownership.namespace.clone(),
        table: Some((&ownership.table).into()),
        log_id: ownership.log_id.clone(),
        created_at_offset: ownership.created_at_offset,
        owns_slot: ownership.owns_slot,
        publications: ownership.publications.iter().cloned().collect(),
    });
    pb::OwnedSlot { database: slot.database.clone(), name: slot.name.clone(), ownership }
}

pub(super) fn slot_from_pb(slot: pb::OwnedSlot) -> Result<(ReplicationSlotId, SlotOwnership)> {
    let pb::OwnedSlot { database, name, ownership } = slot;
    Ok((ReplicationSlotId { database, name }, required("ownership", ownership)?.try_into()?))
}

impl TryFrom<pb::SlotOwnership> for SlotOwnership {
    type Error = Error;

    fn try_from(ownership: pb::SlotOwnership) -> Result<Self> {
        let pb::SlotOwnership { namespace, table, log_id, created_at_offset, owns_slot, publications } = ownership;
        let table = required("table", table)?.try_into()?;
        let publications = publications.into_iter().collect();
        Ok(Self { namespace, table, log_id, created_at_offset, owns_slot, publications })
    }
}

#[cfg(test)]
mod tests {
    use weir_coordination::metadata::{Command, State};
    use weir_types::graph::ConnectorSpec;
    use weir_types::time::Millis;

    use super::*;
    use crate::commands::{decode_command, encode_command};
    use crate::state::{decode_state, encode_state};

    #[test]
    fn slot_ownership_round_trips_in_commands_and_in_the_state() {
        let slot = ReplicationSlotId { database: "db:5432/shop".to_owned(), name: "orders".to_owned() };
        let ownership = SlotOwnership {
            namespace: "shop".to_owned(),
            table: ConnectorSpec { kind: weir_connector_kinds::kafka::KIND, options: Default::default() },
            log_id: "7".to_owned(),
            created_at_offset: 40,
            owns_slot: true,
            publications: ["weir_orders".to_owned()].into(),
        };
        let mut state = State::default();
        for ownership in [Some(ownership), None] {
            let command = Command::SetSlotOwnership { slot: slot.clone(), ownership: ownership.clone().map(Box::new) };
            assert_eq!(decode_command(&encode_command(Millis(1), &command)).unwrap().1, command);
            state.apply(Millis(1), command).unwrap();
            assert_eq!(decode_state(&encode_state(&state)).unwrap().owned_slots.get(&slot), ownership.as_ref());
        }
    }
}
