//! TPC-H, a benchmark of the Transaction Processing Performance Council.
//!
//! The rows and queries come from the `tpchgen` crate. The queries use the specification's validation parameters,
//! except for queries 17, 18, 20 and 21, which would return no rows on tables this small.

use std::fmt::Display;

use tpchgen::distribution::Distributions;
use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};
use tpchgen::q_and_a::queries::query;
use tpchgen::text::TextPool;

use super::{Query, Suite, Table};

/// The size of the text pool for comment columns. The specification's 300 MB would take longer to generate than all
/// rows.
const TEXT_BYTES: i32 = 1 << 20;

/// The `|`-separated parameters of each query. The fraction of query 11 decreases with the scale.
const PARAMETERS: [&str; 22] = [
    "90",
    "15|BRASS|EUROPE",
    "BUILDING|1995-03-15",
    "1993-07-01",
    "ASIA|1994-01-01",
    "1994-01-01|0.06|24",
    "FRANCE|GERMANY",
    "BRAZIL|AMERICA|ECONOMY ANODIZED STEEL",
    "green",
    "1993-10-01",
    "GERMANY|SHARE",
    "MAIL|SHIP|1994-01-01",
    "special|requests",
    "1995-09-01",
    "1996-01-01",
    "Brand#45|MEDIUM POLISHED|49|14|23|45|19|3|36|9",
    "Brand#13|JUMBO PKG",
    "250",
    "Brand#12|Brand#23|Brand#34|1|10|20",
    "forest|1994-01-01|PERU",
    "PERU",
    "13|31|23|29|30|18|17",
];

pub(super) fn suite(scale: u32) -> Suite {
    let factor = f64::from(scale) / 1000.0;
    let filled = |(number, parameters): (i32, &str)| {
        let mut text = query(number).unwrap_or_default().replace(":s", "0");
        for (place, value) in parameters.split('|').enumerate().collect::<Vec<_>>().into_iter().rev() {
            text = text.replace(&format!(":{}", place + 1), value);
        }
        Query::new(&text.replace("SHARE", &format!("{:.7}", 0.0001 / factor)))
    };
    Suite { name: "tpch", tables: tables(factor), queries: (1..).zip(PARAMETERS).map(filled).collect() }
}

fn tables(factor: f64) -> Vec<Table> {
    fn table<Row: Display>([name, key, updated, columns]: [&'static str; 4], rows: impl Iterator<Item = Row>) -> Table {
        Table { name, columns, key, updated, rows: rows.map(|row| row.to_string()).collect() }
    }
    let words = Distributions::static_default();
    let text = &TextPool::new(TEXT_BYTES, words);
    let mut partsupp = table(PARTSUPP, PartSuppGenerator::new_with_text_pool(factor, 1, 1, text).iter());
    // With very few suppliers, the generator gives a part the same supplier twice.
    let mut keys = std::collections::BTreeSet::new();
    partsupp.rows.retain(|row| keys.insert(row.splitn(3, '|').take(2).collect::<Vec<_>>().join("|")));
    vec![
        table(REGION, RegionGenerator::new_with_distributions_and_text_pool(words, text).iter()),
        table(NATION, NationGenerator::new_with_distributions_and_text_pool(words, text).iter()),
        table(SUPPLIER, SupplierGenerator::new_with_distributions_and_text_pool(factor, 1, 1, words, text).iter()),
        table(CUSTOMER, CustomerGenerator::new_with_distributions_and_text_pool(factor, 1, 1, words, text).iter()),
        table(PART, PartGenerator::new_with_distributions_and_text_pool(factor, 1, 1, words, text).iter()),
        partsupp,
        table(ORDERS, OrderGenerator::new_with_distributions_and_text_pool(factor, 1, 1, words, text).iter()),
        table(LINEITEM, LineItemGenerator::new_with_distributions_and_text_pool(factor, 1, 1, words, text).iter()),
    ]
}

const REGION: [&str; 4] = ["region", "r_regionkey", "", "r_regionkey INT, r_name STRING, r_comment STRING"];
const NATION: [&str; 4] =
    ["nation", "n_nationkey", "", "n_nationkey INT, n_name STRING, n_regionkey INT, n_comment STRING"];
const SUPPLIER: [&str; 4] = [
    "supplier",
    "s_suppkey",
    "s_nationkey",
    "s_suppkey BIGINT, s_name STRING, s_address STRING, s_nationkey INT, s_phone STRING, s_acctbal DECIMAL(15,2), \
    s_comment STRING",
];
const CUSTOMER: [&str; 4] = [
    "customer",
    "c_custkey",
    "c_acctbal",
    "c_custkey BIGINT, c_name STRING, c_address STRING, c_nationkey INT, c_phone STRING, c_acctbal DECIMAL(15,2), \
    c_mktsegment STRING, c_comment STRING",
];
const PART: [&str; 4] = [
    "part",
    "p_partkey",
    "p_type",
    "p_partkey BIGINT, p_name STRING, p_mfgr STRING, p_brand STRING, p_type STRING, p_size INT, p_container STRING, \
    p_retailprice DECIMAL(15,2), p_comment STRING",
];
const PARTSUPP: [&str; 4] = [
    "partsupp",
    "ps_partkey, ps_suppkey",
    "ps_supplycost",
    "ps_partkey BIGINT, ps_suppkey BIGINT, ps_availqty INT, ps_supplycost DECIMAL(15,2), ps_comment STRING",
];
const ORDERS: [&str; 4] = [
    "orders",
    "o_orderkey",
    "o_orderdate",
    "o_orderkey BIGINT, o_custkey BIGINT, o_orderstatus STRING, o_totalprice DECIMAL(15,2), o_orderdate DATE, \
    o_orderpriority STRING, o_clerk STRING, o_shippriority INT, o_comment STRING",
];
const LINEITEM: [&str; 4] = [
    "lineitem",
    "l_orderkey, l_linenumber",
    "l_quantity",
    "l_orderkey BIGINT, l_partkey BIGINT, l_suppkey BIGINT, l_linenumber INT, l_quantity DECIMAL(15,2), \
    l_extendedprice DECIMAL(15,2), l_discount DECIMAL(15,2), l_tax DECIMAL(15,2), l_returnflag STRING, l_linestatus STRING, \
    l_shipdate DATE, l_commitdate DATE, l_receiptdate DATE, l_shipinstruct STRING, l_shipmode STRING, l_comment STRING",
];
