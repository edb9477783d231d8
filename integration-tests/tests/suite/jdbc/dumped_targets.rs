//! Tests replications into targets that have the schema of their source, with its constraints and defaults.

use weir_testkit::database::{PASSWORD, Product};

use super::Site;
use super::databases::{await_equal, copy_in, statement};
use crate::support::capture::becomes;
use crate::support::submit;

/// Runs statements in both schemas, which `#` stands for.
fn create_twice(site: &Site, definitions: &str) {
    let create = |name| format!("CREATE SCHEMA {name}; {definitions};").replace('#', name);
    site.server.sql(&["shop", "copy"].map(create).concat());
}

fn foreign_keys_neither_block_nor_delete_rows(product: Product) {
    let Some(site) = &Site::start(product) else { return };
    create_twice(
        site,
        "CREATE TABLE #.pages (id INT PRIMARY KEY, parent INT, path VARCHAR(9) UNIQUE, editor INT,
             FOREIGN KEY (parent) REFERENCES #.pages (id) ON DELETE CASCADE);
         CREATE TABLE #.users (id INT PRIMARY KEY, home INT, age INT NOT NULL DEFAULT 0, FOREIGN KEY (home) REFERENCES #.pages (id));
         ALTER TABLE #.pages ADD FOREIGN KEY (editor) REFERENCES #.users (id)",
    );
    site.server.sql(
        "INSERT INTO shop.pages VALUES (1, NULL, 'a', NULL), (2, 1, 'b', NULL), (3, 2, 'c', NULL), (4, 3, 'd', NULL);
         INSERT INTO shop.users VALUES (1, 4, 30); UPDATE shop.pages SET editor = 1",
    );
    // The copy of a table that was parked needs this consent.
    let prunes = ", 'target.existing-rows' = 'delete'";
    let job = &submit(&site.cluster, &statement(site, prunes, &copy_in(&site.server)), &[]);
    let both = "SELECT * FROM #.pages ORDER BY id; SELECT * FROM #.users ORDER BY id";
    await_equal(site, job, both);
    // A subtree moves to a later row before its parent is deleted, and two rows exchange a unique value.
    site.server.sql(
        "BEGIN; INSERT INTO shop.pages VALUES (9, NULL, 'z', 1); UPDATE shop.pages SET parent = 9 WHERE id = 2;
         DELETE FROM shop.pages WHERE id = 1; UPDATE shop.pages SET path = 't' WHERE id = 3;
         UPDATE shop.pages SET path = 'c' WHERE id = 4; UPDATE shop.pages SET path = 'd' WHERE id = 3; COMMIT",
    );
    await_equal(site, job, both);
    let relax = site.either("ALTER age DROP NOT NULL", "MODIFY age INT NULL");
    site.server.sql(&format!("ALTER TABLE shop.users {relax}; INSERT INTO shop.users VALUES (2, 9, NULL)"));
    await_equal(site, job, both);
}

#[test]
fn postgres_foreign_keys_neither_block_nor_delete_rows() {
    foreign_keys_neither_block_nor_delete_rows(Product::Postgres);
}

#[test]
fn mariadb_foreign_keys_neither_block_nor_delete_rows() {
    foreign_keys_neither_block_nor_delete_rows(Product::MariaDb);
}

#[test]
fn a_delete_spares_the_rows_that_have_moved_even_if_foreign_keys_apply() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    create_twice(site, "CREATE TABLE #.t (id INT PRIMARY KEY, parent INT REFERENCES #.t ON DELETE CASCADE)");
    site.server.sql("INSERT INTO shop.t VALUES (1, NULL), (2, 1), (3, 2)");
    let target = copy_in(&site.server).replacen('(', "('sink.triggers' = 'fire', ", 1);
    let job = &submit(&site.cluster, &statement(site, "", &target), &[]);
    await_equal(site, job, "SELECT * FROM #.t ORDER BY id");
    site.server.sql(
        "INSERT INTO shop.t VALUES (9); UPDATE shop.t SET parent = 9 WHERE id = 2; DELETE FROM shop.t WHERE id = 1",
    );
    await_equal(site, job, "SELECT * FROM #.t ORDER BY id");
}

fn columns_keep_their_definitions_and_triggers_are_rejected(product: Product) {
    let Some(site) = &Site::start(product) else { return };
    create_twice(
        site,
        "CREATE TABLE #.t (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(300) NOT NULL DEFAULT 'a, b', code BINARY(2) UNIQUE,
             state ENUM('new', 'done') NOT NULL DEFAULT 'new' COMMENT 'NOT NULL', body TEXT NOT NULL, KEY (name),
             at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP);
         CREATE TRIGGER #.stamp BEFORE INSERT ON #.t FOR EACH ROW SET NEW.body = CONCAT(NEW.body, '!')",
    );
    site.server.sql("INSERT INTO shop.t (body) VALUES ('one')");
    let script = statement(site, "", &copy_in(&site.server));
    site.fails(&script, "the trigger stamp of table shop.t would fire again");
    // This user has only the privileges that the manual lists, and cannot see the trigger.
    site.server.sql(&format!(
        "CREATE USER reader IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON shop.* TO reader;
         GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader"
    ));
    let script = script.replacen(&format!("'username' = '{}'", site.server.user()), "'username' = 'reader'", 1);
    site.fails(&script, "the trigger stamp of table shop.t would fire again");
    site.server
        .sql("DROP TRIGGER copy.stamp; CREATE TRIGGER copy.own BEFORE INSERT ON copy.t FOR EACH ROW SET @count = 1");
    let job = &submit(&site.cluster, &script, &[]);
    let all = "SELECT * FROM #.t ORDER BY id;
        SELECT column_name, column_type, is_nullable, column_default, collation_name, extra, column_comment
        FROM information_schema.columns WHERE table_schema = '#' ORDER BY ordinal_position";
    await_equal(site, job, all);
    site.server.sql(
        "ALTER TABLE shop.t MODIFY id BIGINT AUTO_INCREMENT, MODIFY name VARCHAR(400) NOT NULL DEFAULT 'a, b',
             MODIFY state ENUM('new', 'done', 'lost') NOT NULL DEFAULT 'new' COMMENT 'NOT NULL', MODIFY body MEDIUMTEXT NOT NULL,
             MODIFY at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6);
         INSERT INTO shop.t (name, state, body) VALUES (REPEAT('n', 400), 'lost', 'two')",
    );
    await_equal(site, job, all);
}

#[test]
fn mariadb_columns_keep_their_definitions_and_triggers_are_rejected() {
    columns_keep_their_definitions_and_triggers_are_rejected(Product::MariaDb);
}

#[test]
fn mysql_columns_keep_their_definitions_and_triggers_are_rejected() {
    columns_keep_their_definitions_and_triggers_are_rejected(Product::MySql);
}

#[test]
fn a_column_with_an_outdated_type_is_replaced_or_rejected() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    site.server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (id INT PRIMARY KEY, price INT, code CHAR(5), tag VARCHAR(5));
         INSERT INTO shop.t VALUES (1, 1, 'a', 'b');
         CREATE TABLE shop.zeros (v FLOAT8); ALTER TABLE shop.zeros REPLICA IDENTITY FULL;
         INSERT INTO shop.zeros VALUES ('0'), ('-0'), ('-0'), (0.1::float8 + 0.2), ('NaN')",
    );
    let script = statement(site, "", &copy_in(&site.server));
    let job = &submit(&site.cluster, &script, &[]);
    let all = "SELECT price, octet_length(code), tag = 'b' FROM #.t; SELECT v::text FROM #.zeros ORDER BY 1";
    await_equal(site, job, all);
    site.server.sql(
        "DELETE FROM shop.zeros WHERE v::text = '0' OR v > 0.3;
         ALTER TABLE shop.t ALTER code TYPE VARCHAR(5), ALTER tag TYPE CHAR(5)",
    );
    await_equal(site, job, all);
    site.cluster.weir_json(&["cancel", job]);

    site.server.sql("ALTER TABLE shop.t ALTER price TYPE NUMERIC(9, 2); UPDATE shop.t SET price = 12.75");
    let job = &submit(&site.cluster, &script, &[]);
    becomes(["12.75"], || site.server.sql("SELECT price FROM copy.t"));
    site.cluster.weir_json(&["cancel", job]);
    for type_name in ["integer", "numeric(20,1)", "real"] {
        site.server.sql(&format!("DROP TABLE copy.t; CREATE TABLE copy.t (id INT PRIMARY KEY, price {type_name})"));
        site.fails(&script, &format!("column price has the type {type_name}, which changes values"));
    }
}

#[test]
fn rows_exchange_their_ranges_under_an_exclusion_constraint() {
    let Some(site) = &Site::start(Product::Postgres) else { return };
    create_twice(site, "CREATE TABLE #.t (id INT PRIMARY KEY, stay INT4RANGE, EXCLUDE USING gist (stay WITH &&))");
    site.server.sql("INSERT INTO shop.t VALUES (1, '[1,3)'), (2, '[3,5)')");
    let job = &submit(&site.cluster, &statement(site, "", &copy_in(&site.server)), &[]);
    await_equal(site, job, "SELECT * FROM #.t ORDER BY id");
    site.server.sql(
        "UPDATE shop.t SET stay = '[8,9)' WHERE id = 1; UPDATE shop.t SET stay = '[1,3)' WHERE id = 2;
         UPDATE shop.t SET stay = '[3,5)' WHERE id = 1",
    );
    await_equal(site, job, "SELECT * FROM #.t ORDER BY id");
}
