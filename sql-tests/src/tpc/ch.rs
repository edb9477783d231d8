//! The CH-benCHmark (Cole et al., "The mixed workload CH-benCHmark", 2011), which runs the queries of TPC-H on the
//! tables of TPC-C.
//!
//! The tables have only the columns that the queries read. There are always two warehouses of ten districts, and their
//! size grows with the scale factor, because one full warehouse would have half a million rows.

use super::{Query, Suite, Table};
use crate::cases::Noise;

const QUERIES: &str = include_str!("ch.sql");

const WAREHOUSES: usize = 2;
const DISTRICTS: usize = 10;
/// The supplier of a warehouse's item is the product of their numbers, modulo this.
const SUPPLIERS_MAX: usize = 10_000;
/// A nation's key is the first letter of its customers' state.
const NATIONS: [(char, &str); 6] =
    [('A', "Germany"), ('B', "Cambodia"), ('C', "France"), ('D', "Peru"), ('E', "Kenya"), ('F', "Italy")];
const REGIONS: [&str; 2] = ["Europe", "Elsewhere"];

pub(super) fn suite(scale: u32) -> Suite {
    let items = 200 * scale as usize;
    let customers = 20 * scale as usize;
    let table =
        |[name, key, updated, columns]: [&'static str; 4]| Table { name, columns, key, updated, rows: Vec::new() };
    let [mut region, mut nation, mut supplier, mut item, mut stock, mut customer, mut new_order, mut orders, mut lines] =
        TABLES.map(table);
    let noise = &mut Noise(1);
    region.rows.extend(REGIONS.iter().enumerate().map(|(key, name)| format!("{key}|{name}")));
    for (place, (letter, name)) in NATIONS.into_iter().enumerate() {
        nation.rows.push(format!("{}|{name}|{}", u32::from(letter), usize::from(![0, 2, 5].contains(&place))));
    }
    for key in 0..SUPPLIERS_MAX.min(WAREHOUSES * items + 1) {
        let nation = u32::from(letter(noise));
        let comment = if noise.below(20) == 0 { "a bad one" } else { "fine" };
        supplier.rows.push(format!("{key}|Supplier {key}|Street {key}|{nation}|555-{key}|{comment}"));
    }
    for key in 1..=items {
        let begin = ["co", "PR", "zz", "ab", "xy"][noise.below(5)];
        let end = ["a", "b", "bb", "c", "d", "e"][noise.below(6)];
        item.rows.push(format!(
            "{key}|Item {}|{}|{begin}{}{end}",
            noise.below(items),
            money(noise, 100),
            noise.below(9)
        ));
    }
    for warehouse in 1..=WAREHOUSES {
        stock.rows.extend(
            (1..=items).map(|key| format!("{warehouse}|{key}|{}|{}", 10 + noise.below(90), noise.below(6).pow(4))),
        );
        for (district, key) in (1..=DISTRICTS).flat_map(|district| (1..=customers).map(move |key| (district, key))) {
            let place = format!("{warehouse}|{district}|{key}");
            let state = letter(noise);
            let phone = noise.below(100_000);
            customer.rows.push(format!("{place}|Name {key}|City {district}|{state}X|{phone}|{}", money(noise, 1_000)));
            let year = 2006 + noise.below(10);
            let count = 5 + noise.below(11);
            let is_new = key * 10 > customers * 7;
            let carrier = if is_new { String::new() } else { (1 + noise.below(10)).to_string() };
            orders.rows.push(format!("{place}|{}|{year}-06-10 12:00:00|{carrier}|{count}", 1 + noise.below(customers)));
            new_order.rows.extend(is_new.then(|| place.clone()));
            for number in 1..=count {
                let delivered =
                    if is_new { String::new() } else { format!("{year}-06-{:02} 08:00:00", 8 + noise.below(20)) };
                let item = 1 + noise.below(items);
                let quantity = 1 + noise.below(12);
                lines
                    .rows
                    .push(format!("{place}|{number}|{item}|{warehouse}|{delivered}|{quantity}|{}", money(noise, 50)));
            }
        }
    }
    let queries =
        QUERIES.split("\n-- Query ").skip(1).map(|text| Query::new(text.split_once('\n').unwrap_or_default().1));
    let tables = vec![region, nation, supplier, item, stock, customer, new_order, orders, lines];
    Suite { name: "ch", tables, queries: queries.collect() }
}

fn letter(noise: &mut Noise) -> char {
    NATIONS[noise.below(NATIONS.len())].0
}

fn money(noise: &mut Noise, most: usize) -> String {
    format!("{}.{:02}", 1 + noise.below(most), noise.below(100))
}

/// Name, key, the column that is updated, and all columns.
const TABLES: [[&str; 4]; 9] = [
    ["region", "r_regionkey", "", "r_regionkey INT, r_name STRING"],
    ["nation", "n_nationkey", "", "n_nationkey INT, n_name STRING, n_regionkey INT"],
    [
        "supplier",
        "su_suppkey",
        "su_nationkey",
        "su_suppkey INT, su_name STRING, su_address STRING, su_nationkey INT, su_phone STRING, su_comment STRING",
    ],
    ["item", "i_id", "i_data", "i_id INT, i_name STRING, i_price DECIMAL(5,2), i_data STRING"],
    ["stock", "s_w_id, s_i_id", "s_quantity", "s_w_id INT, s_i_id INT, s_quantity INT, s_order_cnt INT"],
    [
        "customer",
        "c_w_id, c_d_id, c_id",
        "c_balance",
        "c_w_id INT, c_d_id INT, c_id INT, c_last STRING, c_city STRING, c_state STRING, c_phone STRING, \
        c_balance DECIMAL(12,2)",
    ],
    ["new_order", "no_w_id, no_d_id, no_o_id", "no_w_id", "no_w_id INT, no_d_id INT, no_o_id INT"],
    [
        "orders",
        "o_w_id, o_d_id, o_id",
        "o_carrier_id",
        "o_w_id INT, o_d_id INT, o_id INT, o_c_id INT, o_entry_d TIMESTAMP(3), o_carrier_id INT, o_ol_cnt INT",
    ],
    [
        "order_line",
        "ol_w_id, ol_d_id, ol_o_id, ol_number",
        "ol_delivery_d",
        "ol_w_id INT, ol_d_id INT, ol_o_id INT, ol_number INT, ol_i_id INT, ol_supply_w_id INT, \
        ol_delivery_d TIMESTAMP(3), ol_quantity DECIMAL(4,0), ol_amount DECIMAL(6,2)",
    ],
];
