"""Follows the example project through its first build, a rerun and two edits."""

import json

MODELS = ["products", "raw_orders", "orders", "product_sales", "category_sales", "bulk_orders"]
TESTS = dict.fromkeys(["unique_product_sales_product", "not_null_product_sales_product", "categories_add_up"], "pass")
UNCHANGED = dict.fromkeys(MODELS, "UNCHANGED") | TESTS
CATEGORIES = "SELECT * FROM category_sales ORDER BY category"


def test_edits_keep_dependants_and_repeat_no_output(example):
    example.append("shop/orders", (example.directory / "orders.jsonl").read_text().splitlines())
    assert example.dbt("build") == dict.fromkeys(MODELS, "CREATED") | TESTS
    assert example.sql(CATEGORIES) == ["drinks 47.00", "food 63.00"]
    bulk_orders = [{"id": 2, "customer": "bob"}, {"id": 3, "customer": "ann"}]
    assert example.records("shop/bulk-orders", bulk_orders[-1]) == bulk_orders

    versions = example.versions()
    assert len(versions) == 2
    example.edit("models/product_sales.sql", "\ngroup by", " -- A comment is no change.\n\n  group by")
    assert example.dbt("build") == UNCHANGED
    assert example.versions() == versions

    # The dependant is not selected, and follows nevertheless.
    example.edit("models/product_sales.sql", "as revenue", "* 2 as revenue, count(*) as orders")
    assert example.dbt("run", "--select", "product_sales") == {"product_sales": "UPDATED"}
    assert example.sql(CATEGORIES) == ["drinks 94.00", "food 126.00"]

    example.edit("seeds/products.csv", "cake,food,5.25", "cake,sweets,6.00")
    example.edit("models/bulk_orders.sql", "id, customer", "id, upper(customer) as customer")
    assert example.dbt("build") == UNCHANGED | {"products": "UPDATED", "bulk_orders": "UPDATED"}
    assert example.sql(CATEGORIES) == ["drinks 94.00", "sweets 144.00"]
    assert example.versions().keys() == versions.keys()

    order = {"id": 5, "customer": "cy", "product": "tea", "quantity": 20}
    example.client.wait_for_append(example.append("shop/orders", [order]))
    assert example.sql(CATEGORIES) == ["drinks 234.00", "sweets 144.00"]
    bulk_orders.append({"id": 5, "customer": "CY"})
    assert example.records("shop/bulk-orders", bulk_orders[-1]) == bulk_orders

    example.dbt("docs", "generate")
    nodes = json.loads((example.directory / "target/catalog.json").read_text())["nodes"].values()
    described = {
        node["metadata"]["name"]: (node["metadata"]["type"], [column["type"] for column in node["columns"].values()])
        for node in nodes
    }
    assert described == {
        "products": ("BASE TABLE", ["text", "text", "numeric(8,2)"]),
        "raw_orders": ("FOREIGN TABLE", ["bigint", "text", "text", "integer"]),
        "orders": ("VIEW", ["bigint", "text", "text", "integer"]),
        "product_sales": ("BASE TABLE", ["text", "text", "numeric(38,2)", "bigint"]),
        "category_sales": ("BASE TABLE", ["text", "numeric(38,2)"]),
        "bulk_orders": ("FOREIGN TABLE", ["bigint", "text"]),
    }
