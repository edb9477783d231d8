//! Converts the declarations that all scripts share, and the state of a SQL shell session.

use weir_coordination::metadata::{Declare, DeclaredRecord};
use weir_types::declared::{Declaration, DeclarationChange, ObjectKind, Session};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::metadata::{optional, request_from_pb};
use super::{all, required};
use crate::pb::client::v1 as pb;
use crate::pb::metadata::v1 as stored;

impl From<Declaration> for pb::Declaration {
    fn from(declaration: Declaration) -> Self {
        let Declaration { kind, name, text, database } = declaration;
        Self { kind: kind.to_string(), name, text, database }
    }
}

impl TryFrom<pb::Declaration> for Declaration {
    type Error = Error;

    fn try_from(declaration: pb::Declaration) -> Result<Self> {
        let pb::Declaration { kind, name, text, database } = declaration;
        Ok(Self { kind: object_kind(&kind)?, name, text, database })
    }
}

/// Parses an object kind from its name.
fn object_kind(text: &str) -> Result<ObjectKind> {
    let found = ObjectKind::ALL.into_iter().find(|kind| kind.to_string() == text);
    found.ok_or_else(|| Error::invalid(format!("unknown kind of catalog object {text:?}")))
}

impl From<Session> for pb::Session {
    fn from(session: Session) -> Self {
        let Session { settings, database, temporary } = session;
        Self { settings, database, temporary: temporary.into_iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::Session> for Session {
    type Error = Error;

    fn try_from(session: pb::Session) -> Result<Self> {
        let pb::Session { settings, database, temporary } = session;
        Ok(Self { settings, database, temporary: all(temporary)? })
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_round_trips_through_its_client() {
        let declared = |kind: ObjectKind| Declaration {
            kind,
            name: format!("db.{kind}"),
            text: "CREATE …".to_owned(),
            database: "db".to_owned(),
        };
        let session = Session {
            settings: [("a".to_owned(), "b".to_owned())].into(),
            database: "db".to_owned(),
            temporary: ObjectKind::ALL.into_iter().map(declared).collect(),
        };
        assert_eq!(Session::try_from(pb::Session::from(session.clone())).unwrap(), session);
        let unknown = pb::Declaration { kind: "catalog".to_owned(), ..pb::Declaration::default() };
        assert!(Declaration::try_from(unknown).is_err());
    }
}
