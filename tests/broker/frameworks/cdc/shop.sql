-- The tables that Debezium captures, and the changes that the test makes. All data is made up.

-- Every time has six decimals and does not end in 0, so that it has only one form in ISO 8601.
CREATE FUNCTION some_time() RETURNS timestamp
RETURN timestamp '1950-01-01 00:00:00.000001' + floor(random() * 3e14) * interval '10 microseconds';

CREATE FUNCTION some_amount() RETURNS numeric RETURN (random() - 0.5)::numeric * 1e20 + random()::numeric;
CREATE FUNCTION large_text() RETURNS text RETURN repeat(md5(random()::text), 66);

CREATE TABLE customers (
    id int PRIMARY KEY, revision serial, name text, born date, seen timestamptz, active boolean, notes text
);
CREATE TABLE orders (
    id int PRIMARY KEY, revision serial, total numeric(26, 6), placed timestamp, status text DEFAULT 'new', notes text
);
CREATE TABLE order_lines (
    order_id int, line text, revision serial, price numeric(8, 2), pickup time, tags text[], PRIMARY KEY (order_id, line)
);
CREATE TABLE signals (id text PRIMARY KEY, type text NOT NULL, data text);

-- Without compression, 2 kB are enough for TOAST. Only `orders` has unavailable columns.
ALTER TABLE customers ALTER notes SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;
ALTER TABLE orders ALTER notes SET STORAGE EXTERNAL;

CREATE FUNCTION in_utc(moment timestamptz) RETURNS text RETURN to_char(moment, 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"');

-- What the service must hold.
CREATE VIEW documents (path, body) AS
SELECT '/customers/' || id, to_jsonb(c) || jsonb_build_object('seen', in_utc(seen)) FROM customers c
UNION ALL
SELECT '/orders/' || id, to_jsonb(o) || jsonb_build_object('total', total::text, 'placed', in_utc(placed)) FROM orders o
UNION ALL
SELECT '/order_lines/' || order_id || '/' || line, to_jsonb(l) || jsonb_build_object('price', price::text) FROM order_lines l;

CREATE PROCEDURE insert_rows(n int) AS $$
    INSERT INTO customers VALUES (n, DEFAULT, 'Zoë "' || n || '"', some_time(), some_time(), true, CASE WHEN n % 6 = 4 THEN large_text() END);
    INSERT INTO orders VALUES (n, DEFAULT, some_amount(), some_time(), DEFAULT, CASE WHEN n % 6 IN (2, 3) THEN large_text() ELSE '' END);
    INSERT INTO order_lines VALUES (n, 'a', DEFAULT, random() * 100, some_time(), '{gift,NULL}');
$$ LANGUAGE sql;

CREATE PROCEDURE update_rows(n int) AS $$
    UPDATE customers SET revision = DEFAULT, seen = some_time(), active = NOT active WHERE id = n;
    UPDATE orders SET revision = DEFAULT, total = some_amount(), status = CASE WHEN status IS NULL THEN 'paid' END WHERE id = n;
    UPDATE order_lines SET revision = DEFAULT, price = random(), pickup = some_time() WHERE order_id = n;
$$ LANGUAGE sql;

CREATE PROCEDURE delete_rows(n int) AS $$
    DELETE FROM customers WHERE id = n;
    DELETE FROM orders WHERE id = n;
    DELETE FROM order_lines WHERE order_id = n;
$$ LANGUAGE sql;

CREATE PROCEDURE fill(count int) AS $$
BEGIN
    FOR n IN 1..count LOOP
        CALL insert_rows(n);
    END LOOP;
END
$$ LANGUAGE plpgsql;

-- One round of changes. A row's id selects what happens to it.
CREATE PROCEDURE change() AS $$
DECLARE
    n int;
BEGIN
    FOR n IN SELECT id FROM orders ORDER BY id LOOP
        CASE n % 6
        WHEN 2 THEN
            UPDATE orders SET notes = large_text() WHERE id = n;
            UPDATE orders SET revision = DEFAULT WHERE id = n;
        WHEN 3 THEN
            CALL delete_rows(n);
            CALL insert_rows(n);
            CALL update_rows(n);
        WHEN 4 THEN
            UPDATE customers SET id = n + 6000 WHERE id = n;
            UPDATE orders SET id = n + 6000 WHERE id = n;
            UPDATE order_lines SET order_id = n + 6000, line = line || 'b' WHERE order_id = n;
        WHEN 5 THEN
            CALL update_rows(n);
            CALL delete_rows(n);
            CALL insert_rows(n + 6000);
        WHEN 0 THEN
            INSERT INTO order_lines (order_id, line) SELECT n, count(*) FROM order_lines WHERE order_id = n;
        ELSE
        END CASE;
        COMMIT;
    END LOOP;
END
$$ LANGUAGE plpgsql;
