//! The types and functions that PostgreSQL has and Weir lacks, so that their use is not reported as a misspelling.

use weir_pg_types::Error;

/// Types and functions, whose names are separated by spaces, with advice on what to use instead.
struct Family {
    types: &'static str,
    functions: &'static str,
    hint: &'static str,
}

const FAMILIES: [Family; 10] = [
    Family {
        types: "daterange datemultirange int4multirange int4range int8multirange int8range nummultirange numrange \
            tsmultirange tsrange tstzmultirange tstzrange",
        functions: "isempty lower_inc lower_inf multirange range_agg range_intersect_agg range_merge upper_inc upper_inf",
        hint: "Compare the bounds, or use OVERLAPS.",
    },
    Family {
        types: "cidr inet macaddr macaddr8",
        functions: "abbrev broadcast family host hostmask inet_merge inet_same_family masklen netmask network set_masklen",
        hint: "Keep addresses as text, and take them apart with split_part.",
    },
    Family {
        types: "regconfig regdictionary tsquery tsvector",
        functions: "array_to_tsvector json_to_tsvector jsonb_to_tsvector phraseto_tsquery plainto_tsquery setweight \
            to_tsquery to_tsvector ts_headline ts_lexize ts_rank ts_rank_cd websearch_to_tsquery",
        hint: "Search with ILIKE or a regular expression.",
    },
    Family { types: "bit varbit", functions: "", hint: "Use the bitwise operators of integers, or bytea." },
    Family { types: "money", functions: "cash_words", hint: "Use numeric, and format it with to_char." },
    Family {
        types: "box circle line lseg path point polygon",
        functions: "",
        hint: "Compute with the coordinates as numbers.",
    },
    Family {
        types: "xml",
        functions: "query_to_xml table_to_xml xml_is_well_formed xmlagg xmlcomment xmlconcat xmltext xpath xpath_exists",
        hint: "Use text or jsonb.",
    },
    Family {
        types: "",
        functions: "hashint4 hashint8 hashtext hashtextextended",
        hint: "Use crc32(value::bytea) or md5(value).",
    },
    Family {
        types: "",
        functions: "json_populate_record json_populate_recordset jsonb_populate_record jsonb_populate_recordset",
        hint: "Use jsonb_to_record or jsonb_to_recordset with a list of columns.",
    },
    Family {
        types: "cid pg_lsn record regcollation xid8",
        functions: "casefold erf erfc gamma jsonb_path_exists_tz jsonb_path_match_tz jsonb_path_query_array_tz \
            jsonb_path_query_first_tz jsonb_path_query_tz jsonb_set_lax lgamma pg_column_size unistr \
            uuid_extract_timestamp",
        hint: "Select the underlying values, and compute the result in the client.",
    },
];

fn has(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|listed| listed == name)
}

/// Returns the error for a type, if only PostgreSQL has it.
pub(super) fn missing_type(name: &str) -> Option<Error> {
    let family = FAMILIES.iter().find(|family| has(family.types, name))?;
    Some(Error::unsupported(format!("type {name}")).with_hint(family.hint))
}

/// Returns the error for a function, if only PostgreSQL has it. The name of a type is also that of its constructor.
pub(super) fn missing_function(name: &str) -> Option<Error> {
    let family = FAMILIES.iter().find(|family| has(family.functions, name));
    family
        .map(|family| Error::unsupported(format!("function {name}")).with_hint(family.hint))
        .or_else(|| missing_type(name))
}
