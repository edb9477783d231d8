//! Tests DDL, the kinds of catalogs, and their logins.

use serde_json::json;
use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_testkit::http_service::HttpService;
use weir_testkit::iceberg::PyIceberg;
use weir_testkit::object_store::ObjectServer;

use super::{Lake, fails, run, sql};

/// Creates, alters and drops tables in the catalog `lake`. `read` returns the rows of `shop.orders` as another engine does.
fn tables_follow_their_statements(cluster: &Cluster, read: impl Fn() -> Vec<String>) {
    let within = |statements: &str| sql(cluster, &format!("USE lake.shop; {statements}"));
    sql(cluster, "CREATE DATABASE lake.shop");
    fails(cluster, "CREATE DATABASE lake.shop", "already exists");
    within("CREATE TABLE orders (id INT, note STRING, old INT, PRIMARY KEY (id) NOT ENFORCED) WITH ('team' = 'sales')");
    fails(cluster, "CREATE TABLE lake.shop.orders (id INT)", "already exists");
    run(cluster, "INSERT INTO lake.shop.orders VALUES (1, 'a', 0), (2, 'b', 0)");
    within("ALTER TABLE orders MODIFY id BIGINT; ALTER TABLE orders RENAME note TO title; ALTER TABLE orders DROP old");
    within("ALTER TABLE orders ADD total DECIMAL(9, 2); ALTER TABLE orders SET ('partitioned-by' = 'bucket(2, id)')");
    fails(cluster, "ALTER TABLE lake.shop.orders MODIFY title INT", "may not fit");
    fails(cluster, "ALTER TABLE lake.shop.orders MODIFY total DECIMAL(12, 4)", "may not fit");
    fails(cluster, "ALTER TABLE lake.shop.orders ADD id_bucket INT", "a field of the partitioning");
    run(cluster, "INSERT INTO lake.shop.orders VALUES (2, 'c', 1.5), (5000000000, 'd', 2)");
    assert_eq!(read(), ["1|a|null", "2|c|1.50", "5000000000|d|2.00"]);
    let shown = cluster.weir(&["sql", "-e", "SHOW CREATE TABLE lake.shop.orders"]).stdout;
    assert!(
        ["`id` BIGINT NOT NULL", "'property.team' = 'sales'", "bucket(2, id)"].iter().all(|part| shown.contains(part)),
        "{shown}"
    );

    let copy = "CREATE TABLE lake.shop.copy AS SELECT id FROM lake.shop.orders";
    run(cluster, copy);
    assert!(cluster.weir(&["run", &cluster.write("again.sql", copy)]).stderr.contains("already has rows"));
    fails(
        cluster,
        "CREATE OR REPLACE TABLE lake.shop.copy AS SELECT id + 1 AS id FROM lake.shop.copy",
        "already has rows",
    );
    within("DROP TEMPORARY TABLE IF EXISTS copy");
    within("CREATE OR REPLACE TEMPORARY TABLE copy (id INT) WITH ('connector' = 'datagen')");
    assert_eq!(within("SELECT COUNT(*) FROM copy"), ["3"]);
    let keyless = "CREATE TABLE IF NOT EXISTS lake.shop.orders (id BIGINT); INSERT INTO lake.shop.orders VALUES (1)";
    assert!(cluster.weir(&["run", &cluster.write("keyless.sql", keyless)]).stderr.contains("has the PRIMARY KEY (id)"));
    assert_eq!(cluster.weir(&["sql", "-e", "SHOW TABLES IN lake.shop"]).stdout, "copy\norders\n");
    fails(cluster, "DROP DATABASE lake.shop", "is not empty");
    within("DROP TABLE copy; DROP TABLE IF EXISTS copy");
    fails(cluster, "SELECT * FROM lake.shop.copy", "does not exist");
    sql(cluster, "DROP DATABASE lake.shop CASCADE");
    assert_eq!(cluster.weir(&["sql", "-e", "SHOW DATABASES IN lake"]).stdout.trim(), "");
}

#[test]
fn a_rest_catalog_follows_ddl() {
    let Some(lake) = Lake::start() else { return };
    tables_follow_their_statements(&lake.cluster, || lake.catalog.rows("shop.orders"));
}

#[test]
fn a_directory_follows_ddl_and_a_hive_catalog_is_rejected() {
    let Some(python) = PyIceberg::find() else { return };
    let cluster = &Cluster::start(1, 4);
    let warehouse = cluster.path("warehouse");
    fails(
        cluster,
        "CREATE CATALOG h WITH ('type' = 'iceberg', 'catalog-type' = 'hive', 'uri' = 'thrift://127.0.0.1:1')",
        "= 'rest'",
    );
    sql(
        cluster,
        &format!(
            "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '{warehouse}')"
        ),
    );
    let code = format!(
        "from pyiceberg.table import StaticTable\nshow(StaticTable.from_metadata('{warehouse}/shop/orders').scan())"
    );
    tables_follow_their_statements(cluster, || {
        python.run(&json!({"type": "in-memory", "warehouse": warehouse}), &code)
    });
}

#[test]
fn a_jdbc_catalog_with_a_bucket_follows_ddl() {
    let Some((python, database)) = PyIceberg::find().zip(DatabaseServer::start(Product::Postgres)) else { return };
    if !ObjectServer::is_installed(&["minio"]) {
        return;
    }
    let bucket = ObjectServer::minio().expect("MinIO");
    let cluster = &Cluster::start(1, 4);
    let [endpoint, key, secret] = [0, 1, 2].map(|index| bucket.settings()[index].1);
    let user = database.user();
    sql(
        cluster,
        &format!(
            "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-impl' = 'org.apache.iceberg.jdbc.JdbcCatalog', 'uri' = '{}',
                 'jdbc.user' = '{user}', 'jdbc.password' = '{PASSWORD}', 'warehouse' = '{}', 's3.endpoint' = '{endpoint}',
                 'io-impl' = 'org.apache.iceberg.aws.s3.S3FileIO', 's3.access-key-id' = '{key}', 's3.secret-access-key' = '{secret}')",
            database.jdbc_url(),
            bucket.url("lake")
        ),
    );
    let uri = format!("postgresql+psycopg2://{user}:{PASSWORD}@127.0.0.1:{}/{}", database.port(), database.database());
    let catalog = json!({"type": "sql", "uri": uri, "s3.endpoint": endpoint, "s3.access-key-id": key,
        "s3.secret-access-key": secret, "s3.region": "us-east-1"});
    tables_follow_their_statements(cluster, || python.run(&catalog, "show(catalog.load_table('shop.orders').scan())"));
    assert_eq!(bucket.keys("lake/").expect("a listing"), [""; 0]);
}

#[test]
fn a_rest_catalog_gets_its_login_and_issues_the_keys_of_the_bucket() {
    let Some(server) = HttpService::start().filter(|_| ObjectServer::is_installed(&["minio"])) else { return };
    let bucket = ObjectServer::minio().expect("MinIO");
    let cluster = &Cluster::start(1, 4);
    let [endpoint, key, secret] = [0, 1, 2].map(|index| bucket.settings()[index].1);
    let directory =
        format!("'connector' = 'iceberg', 'warehouse' = '{}', {}", bucket.url("lake"), bucket.table_options());
    run(cluster, &format!("CREATE TABLE t (id INT) WITH ({directory}); INSERT INTO t VALUES (7)"));
    let download =
        "print(s3.open_input_stream('weir/lake/default_database/t/metadata/v2.metadata.json').read().decode())";
    let metadata: serde_json::Value =
        serde_json::from_str(&bucket.pyarrow(download).expect("a download")).expect("JSON");
    let credentials =
        json!([{"prefix": bucket.url(""), "config": {"s3.access-key-id": key, "s3.secret-access-key": secret}}]);
    server.set_rules(&json!([
        {"match": "^POST /v1/oauth/tokens .*client_id=weir&client_secret=s3cret", "body": r#"{"access_token": "issued"}"#},
        {"match": "^POST /v1/oauth/tokens", "status": 401, "body": r#"{"error": "invalid_client"}"#},
        {"match": "^GET /v1/config.warehouse=main", "body": r#"{"overrides": {"prefix": "p"}}"#},
        {"match": "^GET /v1/p/namespaces/db/tables/t", "status": 419, "times": 1},
        {"match": "^GET /v1/p/namespaces/db/tables/t", "body": json!({"metadata": metadata, "storage-credentials": credentials}).to_string()},
        {"match": "^GET /v1/p/namespaces/db/tables/bad", "body": r#"{"metadata": {"format-version": 9}}"#},
    ]));
    let create = |name: &str, login: &str| {
        let place = format!("'uri' = '{}', 'warehouse' = 'main', 's3.endpoint' = '{endpoint}'", server.url());
        sql(cluster, &format!("CREATE CATALOG {name} WITH ('type' = 'iceberg', {place}, {login})"));
    };
    let last_login = || server.requests().pop().expect("a request").headers["authorization"].clone();
    create("oauth", "'credential' = 'weir:s3cret'");
    assert_eq!(sql(cluster, "SELECT * FROM oauth.db.t"), ["7"]);
    assert_eq!(last_login(), "Bearer issued");
    fails(cluster, "SELECT * FROM oauth.db.bad", "format version 9 is not supported");
    assert!(
        !cluster
            .weir(&["sql", "-e", "SHOW CREATE CATALOG oauth; SHOW CREATE TABLE oauth.db.t"])
            .stdout
            .contains("s3cret")
    );
    create("wrong", "'credential' = 'weir:other'");
    fails(cluster, "SELECT * FROM wrong.db.t", "invalid_client");
    create(
        "signed",
        "'rest.sigv4-enabled' = 'true', 'rest.signing-name' = 'glue', 'rest.signing-region' = 'eu-west-1',
         'rest.access-key-id' = 'AKID', 'rest.secret-access-key' = 'key'",
    );
    assert_eq!(sql(cluster, "SELECT * FROM signed.db.t"), ["7"]);
    assert!(last_login().starts_with("AWS4-HMAC-SHA256 Credential=AKID/") && last_login().contains("/eu-west-1/glue/"));
}
