// Tests node-postgres against the server whose URL is the first argument.

const assert = require("node:assert/strict");
const { Client } = require("pg");

async function main() {
  const client = new Client(process.argv[2]);
  await client.connect();
  const lookup = { name: "lookup", text: "SELECT name, price, tags, place, seenAt FROM things WHERE id = $1" };
  assert.deepEqual((await client.query({ ...lookup, values: [1] })).rows, [
    {
      name: "té'a",
      price: "-12.50",
      tags: ["a b", null],
      place: { city: "Oslo", zip: null },
      seenAt: new Date("2026-01-02T03:04:05.678Z"),
    },
  ]);
  assert.equal((await client.query({ ...lookup, values: [999] })).rowCount, 0);
  const counted = await client.query("SELECT count(*) FROM things WHERE id = ANY($1) AND id > $2", [[1, 20, 100], 9]);
  assert.deepEqual(counted.rows, [{ count: "2" }]);
  await assert.rejects(client.query("SELECT * FROM missing"), { code: "42P01" });
  await client.end();
}

main();
