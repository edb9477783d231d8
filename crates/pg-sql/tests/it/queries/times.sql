SELECT id, lent, returned, due, opens FROM loans ORDER BY id
SELECT date_trunc('day', lent), count(*) FROM loans GROUP BY 1 ORDER BY 1
SELECT date_trunc('week', due), date_trunc('hour', opens), date_trunc('day', lent, 'Europe/Berlin') FROM loans ORDER BY id
SELECT date_bin('6 hours', lent, '2024-01-01'), date_bin('7 days', opens, '2024-01-01') FROM loans ORDER BY id
SELECT date(lent), date(opens), date('2024-01-05'), lent::date, lent::time, lent::timetz, lent::timestamp FROM loans ORDER BY id
SELECT opens::timestamptz, due::timestamptz, due::timestamp, opens::time FROM loans ORDER BY id
SELECT lent::timestamptz(0), lent::timestamp(1), lent::time(1), (returned - lent)::interval(0) FROM loans ORDER BY id
SELECT extract(hour FROM lent), extract(dow FROM due), extract(epoch FROM lent), extract('week' FROM opens) FROM loans ORDER BY id
SELECT extract(timezone_hour FROM lent), extract(isoyear FROM lent), extract(MILLISECONDS FROM lent), extract(days FROM returned - lent) FROM loans ORDER BY id
SELECT date_part('epoch', returned - lent) / 3600, date_part('hour', due) FROM loans ORDER BY id
SELECT extract(hour FROM due) FROM loans -- fails
SELECT extract(fortnight FROM lent) FROM loans -- fails
SELECT extract(year FROM '2024-01-01') -- fails
SELECT to_timestamp(floor(extract(epoch FROM lent) / 86400) * 86400) AS time, sum(fee) FROM loans GROUP BY 1 ORDER BY 1
SELECT timestamptz 'epoch' + 1710000000123 * interval '1 millisecond', to_timestamp(1710000000123 / 1000)
SELECT lent + interval '1 day', lent + interval '24 hours', lent - interval '1 month', lent + '90 min' FROM loans ORDER BY id
SELECT returned - lent, age(returned, lent), justify_interval(returned - lent), lent - '2024-03-01' FROM loans ORDER BY id
SELECT due + 30, 30 + due, due - 1, due - date '2024-01-01', due - '2024-01-01', due + interval '1 month', due + time '08:00' FROM loans ORDER BY id
SELECT due + '1' FROM loans -- fails
SELECT due + 1::bigint FROM loans -- fails
SELECT lent + 1 FROM loans -- fails
SELECT lent - opens, opens - due, lent - due FROM loans ORDER BY id
SELECT id, lent < due, opens > lent, due = opens::date, due < opens FROM loans ORDER BY id
SELECT id FROM loans WHERE lent BETWEEN '2024-03-10' AND '2024-03-11T00:00:00Z' ORDER BY id
SELECT id FROM loans WHERE lent >= date '2024-03-12' - interval '2 days' AND due IN ('2024-03-20', 'March 21, 2024') ORDER BY id
SELECT count(*) FROM loans WHERE lent < now() AND due < current_date AND opens < localtimestamp AND lent < 'infinity'
SELECT coalesce(returned, opens), greatest(due, lent), least(due, opens) FROM loans ORDER BY id
SELECT lent AT TIME ZONE 'UTC', opens AT TIME ZONE 'America/Chicago', lent AT TIME ZONE 'PST', lent AT TIME ZONE '+02' FROM loans ORDER BY id
SELECT opens AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo', lent AT TIME ZONE INTERVAL '-08:00', due AT TIME ZONE 'UTC' FROM loans ORDER BY id
SELECT lent AT TIME ZONE 'Nowhere' FROM loans -- fails
SELECT state, sum(returned - lent), avg(returned - lent), min(returned - lent), max(lent), min(due) FROM loans GROUP BY state ORDER BY state
SELECT percentile_cont(0.3) WITHIN GROUP (ORDER BY returned - lent), percentile_cont(ARRAY[0.5, 0.99]) WITHIN GROUP (ORDER BY returned - lent) FROM loans
SELECT id, lent - lag(lent) OVER (ORDER BY lent), count(*) OVER (ORDER BY lent RANGE BETWEEN INTERVAL '1 day' PRECEDING AND CURRENT ROW) FROM loans ORDER BY id
SELECT reading * 1.5, reading / 7, -reading, pages * reading, price * reading, closes + reading, closes - time '09:00' FROM books ORDER BY id
SELECT reading / 0 FROM books -- fails
SELECT id FROM books WHERE reading > '1 day' AND closes < '21:00' ORDER BY id
SELECT count(DISTINCT span) FROM (VALUES (interval '1 month'), ('30 days'), ('720 hours'), ('31 days')) spans (span)
SELECT (books || ' days')::interval, make_interval(days => books), make_interval(hours => books, secs => weight) FROM loans ORDER BY id
SELECT INTERVAL '1' DAY, INTERVAL '1:30' HOUR TO MINUTE, INTERVAL '1-2' YEAR TO MONTH, INTERVAL '1 2:03:04.5' DAY TO SECOND
SELECT INTERVAL '1.2345' SECOND(2), INTERVAL '90' MINUTE, INTERVAL '2 weeks ago', INTERVAL 'P1DT2H', '1'::interval hour
SELECT INTERVAL '1 lightyear' -- fails
SELECT TIMESTAMP '2024-03-10 02:30', TIMESTAMP WITH TIME ZONE '2024-03-10 02:30', TIME '1:02 PM', TIME WITH TIME ZONE '01:02+03', DATE '3/10/2024'
SELECT DATE '2024-02-30' -- fails
SELECT make_date(2024, 2, 29), make_time(1, 2, 3.5), make_timestamptz(2024, 11, 3, 1, 30, 0), make_timestamptz(2024, 7, 1, 0, 0, 0, 'Asia/Tokyo')
SELECT day, count(id) FROM generate_series(date '2024-03-08', date '2024-03-12', '1 day') day LEFT JOIN loans ON date_trunc('day', lent) = day GROUP BY day ORDER BY day
SELECT generate_series(timestamp '2024-01-31', '2024-05-31', '1 month')
SELECT generate_series(timestamptz '2024-11-03 03:00', '2024-11-03 00:00', '-45 minutes')
SELECT to_char(lent, 'YYYY-MM-DD"T"HH24:MI:SS.MSOF'), to_char(due, 'FMDay, FMDDth Mon YYYY TZ'), to_char(opens, 'IYYY-"W"IW HH12 am') FROM loans ORDER BY id
SELECT to_char(reading, 'HH24:MI'), to_char(closes, 'HH12:MI AM') FROM books ORDER BY id
SELECT to_date('05 Dec 2000', 'DD Mon YYYY'), to_timestamp('2024-03-10 02:30', 'YYYY-MM-DD HH24:MI')
SELECT id, (lent, returned) OVERLAPS (date '2024-03-10', interval '2 days') FROM loans ORDER BY id
SELECT (date_trunc('month', joined) + interval '1 month - 1 day')::date, age(date '2025-01-01', joined), isfinite(joined) FROM members ORDER BY id
SELECT to_json(lent), to_jsonb(opens), json_build_array(due, returned - lent), ARRAY[lent], lent || '' FROM loans ORDER BY id
SELECT now() = transaction_timestamp(), now() = current_timestamp, current_date = now()::date, clock_timestamp() >= statement_timestamp()
SELECT 'today'::date = current_date, 'now'::timestamptz = now(), age(current_date), current_date - 'yesterday'::date
