-- Hot items: the auctions with most bids of the last 10 seconds, every 2 seconds.
CREATE TABLE q5 (auction BIGINT, bids BIGINT) WITH ('connector' = 'blackhole');
INSERT INTO q5
SELECT `one`.auction, `one`.bids
FROM (
    SELECT auction, COUNT(*) AS bids, window_start AS opened, window_end AS closed
    FROM TABLE(HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
    GROUP BY auction, window_start, window_end
) AS `one`
JOIN (
    SELECT MAX(per_auction.bids) AS most, per_auction.opened, per_auction.closed
    FROM (
        SELECT COUNT(*) AS bids, window_start AS opened, window_end AS closed
        FROM TABLE(HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
        GROUP BY auction, window_start, window_end
    ) AS per_auction
    GROUP BY per_auction.opened, per_auction.closed
) AS hottest
ON `one`.opened = hottest.opened AND `one`.closed = hottest.closed AND `one`.bids >= hottest.most;
