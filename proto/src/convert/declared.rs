//! Converts the declarations that all scripts share, and the state of a SQL shell session.

use weir_types::declared::{Declaration, Inputs, ObjectKind, Session};
use weir_types::{Error, Result};

use super::all;
use crate::pb::client::v1 as pb;

impl From<Declaration> for pb::Declaration {
    fn from(declaration: Declaration) -> Self {
        let Declaration { kind, name, text, database, inputs } = declaration;
        let input_relations = inputs.relations.into_iter().collect();
        let input_functions = inputs.functions.into_iter().collect();
        Self { kind: kind.to_string(), name, text, database, input_relations, input_functions }
    }
}

impl TryFrom<pb::Declaration> for Declaration {
    type Error = Error;

    fn try_from(declaration: pb::Declaration) -> Result<Self> {
        let pb::Declaration { kind, name, text, database, input_relations, input_functions } = declaration;
        let inputs = Inputs {
            relations: input_relations.into_iter().collect(),
            functions: input_functions.into_iter().collect(),
        };
        Ok(Self { kind: object_kind(&kind)?, name, text, database, inputs })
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
            inputs: Inputs { relations: ["t".to_owned()].into(), functions: ["f".to_owned()].into() },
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
