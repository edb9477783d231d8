// Tests Sequelize and TypeORM against the server whose URL is the first argument.

const assert = require("node:assert/strict");
const { DataTypes, Op, Sequelize } = require("sequelize");
const { DataSource, EntitySchema, In } = require("typeorm");

const url = process.argv[2];

async function checkSequelize() {
  const sequelize = new Sequelize(url, { logging: false, define: { timestamps: false } });
  const things = sequelize.define("things", { id: { type: DataTypes.BIGINT, primaryKey: true }, name: DataTypes.TEXT });
  const found = await sequelize.transaction((transaction) =>
    things.findAndCountAll({ where: { name: { [Op.iLike]: "T%" } }, limit: 5, raw: true, transaction }),
  );
  assert.deepEqual(found, { count: 1, rows: [{ id: "1", name: "té'a" }] });
  const catalog = sequelize.getQueryInterface();
  assert.deepEqual((await catalog.showAllTables()).sort(), ["things", "totals"]);
  assert.equal((await catalog.describeTable("things")).id.primaryKey, true);
  assert.equal((await catalog.showIndex("things"))[0].name, "things_pkey");
  await sequelize.close();
}

async function checkTypeOrm() {
  const columns = { id: { type: "bigint", primary: true }, name: { type: "text" } };
  const things = new EntitySchema({ name: "things", columns });
  const source = await new DataSource({ type: "postgres", url, entities: [things] }).initialize();
  const options = { where: { id: In([1, 2]) }, order: { id: "ASC" }, take: 1 };
  const found = await source.transaction((manager) => manager.findAndCount(things, options));
  assert.deepEqual(found, [[{ id: "1", name: "té'a" }], 2]);
  const runner = source.createQueryRunner();
  const table = await runner.getTable("things");
  assert.equal(table.primaryColumns[0].name, "id");
  assert.equal(table.findColumnByName("price").scale, 2);
  await runner.release();
  await source.destroy();
}

checkSequelize().then(checkTypeOrm);
