//! Converts the declarations that all scripts share to and from their replicated forms.

use weir_coordination::metadata::{Declare, DeclaredRecord};
use weir_types::declared::{Declaration, DeclarationChange};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::commands::{optional, request_from_pb};
use super::{all, required};
use crate::pb as stored;
use weir_proto::pb::client::v1 as pb;

impl From<Declare> for stored::Declare {
    fn from(declare: Declare) -> Self {
        let Declare { request, namespace, owner, changes } = declare;
        let changes = changes.into_iter().map(Into::into).collect();
        Self { request: optional(request.as_ref()), namespace, owner, changes }
    }
}

impl TryFrom<stored::Declare> for Declare {
    type Error = Error;

    fn try_from(declare: stored::Declare) -> Result<Self> {
        let stored::Declare { request, namespace, owner, changes } = declare;
        Ok(Self { request: request_from_pb(request)?, namespace, owner, changes: all(changes)? })
    }
}

impl From<DeclarationChange> for stored::DeclarationChange {
    fn from(change: DeclarationChange) -> Self {
        use stored::declaration_change::Change;
        let (change, declaration) = match change {
            DeclarationChange::Create(declaration) => (Change::Create, declaration.into()),
            DeclarationChange::Replace(declaration) => (Change::Replace, declaration.into()),
            DeclarationChange::Drop { kind, name } => {
                (Change::Drop, pb::Declaration { kind: kind.to_string(), name, ..pb::Declaration::default() })
            }
        };
        Self { change: change.into(), declaration: Some(declaration) }
    }
}

impl TryFrom<stored::DeclarationChange> for DeclarationChange {
    type Error = Error;

    fn try_from(change: stored::DeclarationChange) -> Result<Self> {
        use stored::declaration_change::Change;
        let how = Change::try_from(change.change).map_err(|_| Error::invalid("unknown kind of catalog change"))?;
        let declaration: Declaration = required("declaration", change.declaration)?.try_into()?;
        Ok(match how {
            Change::Create => Self::Create(declaration),
            Change::Replace => Self::Replace(declaration),
            Change::Drop => Self::Drop { kind: declaration.kind, name: declaration.name },
        })
    }
}

/// A declaration together with its namespace.
pub(super) struct Named(pub(super) String, pub(super) DeclaredRecord);

impl From<(&str, &DeclaredRecord)> for stored::Declared {
    fn from((namespace, record): (&str, &DeclaredRecord)) -> Self {
        let DeclaredRecord { declaration, owner, at } = record.clone();
        Self { namespace: namespace.to_owned(), declaration: Some(declaration.into()), owner, at_ms: at.0 }
    }
}

impl TryFrom<stored::Declared> for Named {
    type Error = Error;

    fn try_from(declared: stored::Declared) -> Result<Self> {
        let stored::Declared { namespace, declaration, owner, at_ms } = declared;
        let declaration = required("declaration", declaration)?.try_into()?;
        Ok(Self(namespace, DeclaredRecord { declaration, owner, at: Millis(at_ms) }))
    }
}
