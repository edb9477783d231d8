-- The jobs from which `cargo xtask dist` learns which code is hot. They cover the common formats, functions and operators,
-- and share no query and no data with the benchmarks. `${DIRECTORY}` is an empty directory.
SET 'table.dml-sync' = 'true';
SET 'parallelism.default' = '2';
SET 'execution.checkpointing.interval' = '1 s';

CREATE TABLE generated (
  id BIGINT, sensor INT, site INT, level INT, reading DOUBLE, price DECIMAL(9, 2), serial STRING, note STRING, is_valid BOOLEAN
) WITH (
  'connector' = 'datagen', 'rows-per-second' = '100000000', 'splits' = '1',
  'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '300000',
  'fields.sensor.min' = '1', 'fields.sensor.max' = '40000', 'fields.site.min' = '1', 'fields.site.max' = '300',
  'fields.level.min' = '0', 'fields.level.max' = '9', 'fields.reading.min' = '0', 'fields.reading.max' = '1000',
  'fields.price.min' = '0', 'fields.price.max' = '5000', 'fields.price.null-rate' = '0.2',
  'fields.serial.length' = '24', 'fields.note.length' = '60', 'fields.note.var-len' = 'true', 'fields.note.null-rate' = '0.3'
);

CREATE TABLE json_readings (
  id BIGINT, sensor STRING, site INT, level INT, reading DOUBLE, price DECIMAL(9, 2), address STRING, note STRING, is_valid BOOLEAN,
  taken TIMESTAMP(3), place ROW<zone STRING, rack INT>, flags ARRAY<STRING>, labels MAP<STRING, STRING>, details STRING,
  WATERMARK FOR taken AS taken - INTERVAL '2' SECOND
) WITH ('connector' = 'filesystem', 'path' = '${DIRECTORY}/json', 'format' = 'json');
CREATE TABLE avro_readings WITH ('path' = '${DIRECTORY}/avro', 'format' = 'avro') LIKE json_readings;
CREATE TABLE parquet_readings WITH ('path' = '${DIRECTORY}/parquet', 'format' = 'parquet') LIKE json_readings;
CREATE TABLE csv_readings (id BIGINT, sensor STRING, reading DOUBLE, price DECIMAL(9, 2), note STRING, taken TIMESTAMP(3))
WITH ('connector' = 'filesystem', 'path' = '${DIRECTORY}/csv', 'format' = 'csv');
CREATE TABLE sensors (sensor STRING, site INT, level INT, price DECIMAL(9, 2), note STRING, taken TIMESTAMP(3), PRIMARY KEY (sensor) NOT ENFORCED)
WITH ('connector' = 'filesystem', 'path' = '${DIRECTORY}/changes', 'format' = 'debezium-json');
CREATE VIEW readings AS SELECT *, PROCTIME() AS arrived FROM json_readings;

INSERT INTO json_readings /*+ OPTIONS('sink.parallelism' = '1') */
SELECT id, 'sensor-' || CAST(sensor AS STRING), site, level, reading, price,
  'https://plant' || CAST(site AS STRING) || '.example.net/units/' || serial || '?level=' || CAST(level AS STRING), note, is_valid,
  TIMESTAMPADD(SECOND, CAST(id / 20 AS INT), TIMESTAMP '2024-01-01 00:00:00.000'),
  CAST(ROW('zone ' || CAST(level AS STRING), site) AS ROW<zone STRING, rack INT>),
  SPLIT(SUBSTRING(serial, 1, 2 + level), '0'), MAP['maker', SUBSTRING(serial, 1, 3), 'unit', IF(level > 7, '°C', 'bar')],
  JSON_OBJECT('firmware' VALUE JSON_OBJECT('major' VALUE level, 'build' VALUE serial), 'limits' VALUE JSON_ARRAY(site, sensor))
FROM generated;

EXECUTE STATEMENT SET BEGIN
  INSERT INTO avro_readings SELECT * FROM json_readings;
  INSERT INTO parquet_readings SELECT * FROM json_readings;
  INSERT INTO csv_readings SELECT id, sensor, reading, price, note, taken FROM json_readings;
END;

SET 'parallelism.default' = '1';
SET 'table.exec.mini-batch.enabled' = 'false';
INSERT INTO sensors
SELECT sensor, site, level, price, note, CAST(taken AS TIMESTAMP(3))
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY sensor ORDER BY arrived DESC) AS n FROM readings) WHERE n = 1;
RESET 'table.exec.mini-batch.enabled';
SET 'parallelism.default' = '2';

CREATE TABLE from_avro WITH ('connector' = 'blackhole') AS SELECT id, sensor, price, labels, flags FROM avro_readings WHERE level < 5;
CREATE TABLE from_parquet WITH ('connector' = 'blackhole') AS SELECT site, AVG(reading) AS mean FROM parquet_readings GROUP BY site;
CREATE TABLE from_csv WITH ('connector' = 'blackhole') AS SELECT * FROM csv_readings WHERE note LIKE '%a%';

CREATE TABLE computed WITH ('connector' = 'blackhole') AS
SELECT UPPER(sensor) AS a, CONCAT(place.zone, ':', labels['maker']) AS b, REPLACE(note, 'a', 'b') AS c, SPLIT_INDEX(address, '/', 4) AS d,
  REGEXP_EXTRACT(address, 'plant([0-9]+)', 1) AS e, REGEXP_REPLACE(note, '[a-c]+', '-') AS f, PARSE_URL(address, 'PATH') AS g,
  MD5(sensor) AS h, ROUND(price * 0.9, 1) AS i, CAST(price AS STRING) AS j, CASE WHEN reading > 500 THEN 'hot' ELSE 'cold' END AS k,
  DATE_FORMAT(taken, 'yyyy-MM-dd HH:mm') AS l, EXTRACT(MINUTE FROM taken) AS m, COALESCE(TRIM(note), '') AS n
FROM readings WHERE is_valid OR level > 2;

CREATE TABLE documents WITH ('connector' = 'blackhole') AS
SELECT JSON_VALUE(details, '$.firmware.build') AS a, JSON_VALUE(details, '$.limits[1]' RETURNING INTEGER) AS b,
  JSON_QUERY(details, '$.firmware') AS c, flag
FROM readings CROSS JOIN UNNEST(flags) AS f (flag);

CREATE TABLE per_sensor WITH ('connector' = 'blackhole') AS
SELECT sensor, COUNT(*) AS a, SUM(price) AS b, MIN(note) AS c, COUNT(DISTINCT level) AS d, LISTAGG(place.zone) AS e FROM readings GROUP BY sensor;

CREATE TABLE tumbling WITH ('connector' = 'blackhole') AS
SELECT window_start, site, SUM(reading) AS a, MAX(price) AS b, COUNT(DISTINCT sensor) AS c
FROM TABLE(TUMBLE(TABLE json_readings, DESCRIPTOR(taken), INTERVAL '10' MINUTE)) GROUP BY window_start, window_end, site;

CREATE TABLE hopping WITH ('connector' = 'blackhole') AS
SELECT window_start, sensor, COUNT(*) AS a
FROM TABLE(HOP(TABLE json_readings, DESCRIPTOR(taken), INTERVAL '10' MINUTE, INTERVAL '30' MINUTE)) GROUP BY window_start, window_end, sensor;

CREATE TABLE bursts WITH ('connector' = 'blackhole') AS
SELECT sensor, window_start, MAX(reading) AS a
FROM TABLE(SESSION(TABLE json_readings PARTITION BY sensor, DESCRIPTOR(taken), INTERVAL '20' MINUTE)) GROUP BY sensor, window_start, window_end;

CREATE TABLE trends WITH ('connector' = 'blackhole') AS
SELECT id, AVG(reading) OVER w AS a, MAX(price) OVER w AS b
FROM json_readings WINDOW w AS (PARTITION BY sensor ORDER BY taken RANGE BETWEEN INTERVAL '30' MINUTE PRECEDING AND CURRENT ROW);

CREATE TABLE rises WITH ('connector' = 'blackhole') AS
SELECT * FROM json_readings MATCH_RECOGNIZE (PARTITION BY sensor ORDER BY taken MEASURES low.id AS low_id, high.reading AS peak
  PATTERN (low high) WITHIN INTERVAL '1' HOUR DEFINE low AS level < 3, high AS reading > low.reading);

CREATE TABLE peaks WITH ('connector' = 'blackhole') AS
SELECT * FROM (SELECT site, sensor, note, ROW_NUMBER() OVER (PARTITION BY site ORDER BY reading DESC) AS n FROM readings) WHERE n <= 5;

CREATE TABLE nearby WITH ('connector' = 'blackhole') AS
SELECT a.id, b.note FROM json_readings a JOIN json_readings b ON a.sensor = b.sensor AND b.taken BETWEEN a.taken AND a.taken + INTERVAL '10' MINUTE
WHERE a.level < 4;

CREATE TABLE per_site WITH ('connector' = 'blackhole') AS
SELECT site, level, SUM(price) AS a, MAX(price) AS b, MIN(taken) AS c, ARRAY_AGG(sensor) AS d FROM sensors GROUP BY site, level;

CREATE TABLE dearest WITH ('connector' = 'blackhole') AS
SELECT site, sensor, price FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY site ORDER BY price DESC, sensor) AS n FROM sensors) WHERE n <= 5;

CREATE TABLE described WITH ('connector' = 'blackhole') AS
SELECT r.id, r.address, s.level, s.note FROM readings r LEFT JOIN sensors s ON r.sensor = s.sensor WHERE r.level < 3;
