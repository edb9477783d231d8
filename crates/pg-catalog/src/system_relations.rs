//! The names and the columns of the relations in the system schemas.

use std::sync::LazyLock;

use weir_pg_types::{Scalar, Type};

use crate::objects::{Relation, RelationKind, SYSTEM_ROLE};
use crate::{Column, TableDescription};

/// Returns the relations, in the order of their schemas and names.
pub(crate) fn all() -> &'static [Relation] {
    static RELATIONS: LazyLock<Vec<Relation>> = LazyLock::new(|| {
        let mut relations: Vec<Relation> = paragraphs().filter_map(parse_relation).collect();
        relations.sort_by(|left, right| left.full_name().cmp(&right.full_name()));
        relations
    });
    &RELATIONS
}

pub(crate) fn named(schema: &str, name: &str) -> Option<&'static Relation> {
    let position = all().binary_search_by(|relation| relation.full_name().cmp(&(schema, name))).ok()?;
    Some(&all()[position])
}

fn paragraphs() -> impl Iterator<Item = &'static str> {
    include_str!("system_relations.txt").split("\n\n").filter(|paragraph| !paragraph.starts_with('#'))
}

fn parse_relation(paragraph: &str) -> Option<Relation> {
    let mut words = paragraph.split_ascii_whitespace();
    let is_view = words.next()? == "view";
    let schema = words.next()?.to_owned();
    let name = words.next()?.to_owned();
    let oid = words.next()?.parse().ok()?;
    let columns = words.map(parse_column).collect::<Option<_>>()?;
    let owner = SYSTEM_ROLE.to_owned();
    let description = TableDescription { schema, name, owner, columns, is_view, ..TableDescription::default() };
    let kind = if is_view { RelationKind::View } else { RelationKind::Table };
    Some(Relation { oid, kind, description, index_columns: Vec::new() })
}

fn parse_column(word: &str) -> Option<Column> {
    let (name, type_name) = word.trim_end_matches('!').split_once(':')?;
    let data_type = match type_name.strip_prefix('_') {
        Some(element) => Type::array(Scalar::named(element)?),
        None => Scalar::named(type_name)?.into(),
    };
    Some(Column { is_nullable: !word.ends_with('!'), ..Column::new(name, data_type) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_definition_is_valid() {
        assert_eq!(paragraphs().find(|paragraph| parse_relation(paragraph).is_none()), None);
    }
}
