-- Counts clicks per page and minute in the Kafka topic clicks, and writes the results exactly once to the topic totals.
--
-- To start a local broker (Java is required), unpack a release from https://kafka.apache.org/downloads and run these
-- commands in its directory:
--     bin/kafka-storage.sh format --standalone -t $(bin/kafka-storage.sh random-uuid) -c config/server.properties
--     bin/kafka-server-start.sh -daemon config/server.properties
-- Then set KAFKA to that directory and run:
--     $KAFKA/bin/kafka-topics.sh --bootstrap-server localhost:9092 --create --topic clicks --partitions 4
--     $KAFKA/bin/kafka-topics.sh --bootstrap-server localhost:9092 --create --topic totals
--     $KAFKA/bin/kafka-console-producer.sh --bootstrap-server localhost:9092 --topic clicks < examples/clicks.jsonl
--     weir cluster start
--     weir run -d -p 2 examples/kafka.sql
--     weir stop --drain kafka
--     $KAFKA/bin/kafka-console-consumer.sh --bootstrap-server localhost:9092 --topic totals --from-beginning \
--         --isolation-level read_committed
CREATE TABLE clicks (
    page STRING,
    `user` STRING,
    ts TIMESTAMP(3),
    WATERMARK FOR ts AS ts - INTERVAL '10' SECOND
) WITH (
    'connector' = 'kafka',
    'topic' = 'clicks',
    'properties.bootstrap.servers' = 'localhost:9092',
    'scan.startup.mode' = 'earliest-offset',
    'format' = 'json'
);

CREATE TABLE totals (
    page STRING,
    window_start TIMESTAMP(3),
    clicks BIGINT,
    users BIGINT
) WITH (
    'connector' = 'kafka',
    'topic' = 'totals',
    'properties.bootstrap.servers' = 'localhost:9092',
    'sink.delivery-guarantee' = 'exactly-once',
    'format' = 'json'
);

INSERT INTO totals
SELECT page, window_start, COUNT(*), COUNT(DISTINCT `user`)
FROM TABLE(TUMBLE(TABLE clicks, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
GROUP BY page, window_start, window_end;
