-- One query per line. Each runs in several time zones.

SELECT id, lent, lent::date, lent::timestamp, opens::timestamptz, due::timestamptz FROM loans;
SELECT id, lent::time FROM loans;
SELECT id, date_trunc('day', lent), date_trunc('week', lent), date_trunc('hour', opens) FROM loans;
SELECT id, date_trunc('month', due)::date FROM loans;
SELECT x, y::date FROM (VALUES (to_timestamp(1710000000), date_trunc('month', date '2024-05-05'))) t (x, y);
SELECT id, extract(hour FROM lent), extract(dow FROM lent), extract(isodow FROM due), extract(week FROM due) FROM loans;
SELECT id, extract(epoch FROM lent), extract(epoch FROM opens) FROM loans;
SELECT id, lent + interval '1 day', lent + interval '24 hours', lent - interval '1 month' FROM loans;
SELECT id, lent AT TIME ZONE 'Europe/Berlin', opens AT TIME ZONE 'Europe/Berlin' FROM loans;
SELECT id, extract(hour FROM opens AT TIME ZONE 'UTC'), (opens AT TIME ZONE 'UTC')::date FROM loans;
SELECT id, opens AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo' FROM loans;
SELECT id, timezone('+02', lent), opens AT TIME ZONE '-03:30' FROM loans;
SELECT id, to_timestamp(1710000000 + id), to_timestamp(1710000000 + weight) FROM loans;
SELECT to_timestamp('2024-03-09 10:00:00', 'YYYY-MM-DD HH24:MI:SS'), to_date('09.03.2024', 'DD.MM.YYYY');
SELECT id, to_char(lent, 'YYYY-MM-DD HH24:MI') FROM loans;
SELECT id FROM loans WHERE lent >= '2024-03-10' AND lent < '2024-03-12 06:00:00';
SELECT id FROM loans WHERE lent > '2024-03-10 12:00:00+09';
SELECT id FROM loans WHERE lent > '2024-03-10 12:00';
SELECT id FROM loans WHERE due = '2024-03-10 00:00:00+09';
SELECT id FROM loans WHERE due IN ('2024-03-10T23:00:00-08:00', '2024-03-12');
SELECT id FROM loans WHERE opens >= '2024-03-10 22:00:00+09';
SELECT '2024-03-10 01:00:00+09'::timestamp, date '2024-03-10 01:00:00+09', timestamptz '2024-03-10 01:00:00';
SELECT id, lent < opens, lent >= due, extract(epoch FROM lent - opens) FROM loans;
SELECT id, coalesce(returned, opens), coalesce(returned, due), CASE WHEN id < 9 THEN due ELSE lent END AS x FROM loans;
SELECT id, lent::text, opens::text, interval '1 day 2 hours'::text AS span, 'at ' || opens FROM loans;
SELECT current_date = now()::date;
