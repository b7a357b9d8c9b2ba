-- Start on 2026-12-27.
ALTER SYSTEM ADD BACKEND "127.0.35.1:24050";
ALTER SYSTEM ADD BROKER local_broker "127.0.35.1:24052";
-- Wait until both are alive.
CREATE DATABASE shop;
CREATE TABLE shop.sales (day DATE NOT NULL, id INT NOT NULL, city VARCHAR(10), amount DECIMAL(10,2), note STRING) DUPLICATE KEY (day, id) PARTITION BY RANGE (day) (PARTITION jan VALUES LESS THAN ("2024-02-01"), PARTITION feb VALUES LESS THAN ("2024-03-01"), PARTITION mar VALUES LESS THAN ("2024-04-01")) DISTRIBUTED BY HASH (id) BUCKETS 2;
CREATE TABLE shop.customers (id INT NOT NULL, name VARCHAR(20), seen DATETIME(6), active BOOLEAN, score DOUBLE, big LARGEINT) UNIQUE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 2;
CREATE TABLE shop.totals (id INT NOT NULL, hits INT SUM, weight FLOAT SUM, low SMALLINT MIN, high SMALLINT MAX, tag VARCHAR(10) REPLACE) AGGREGATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
CREATE TABLE shop.dropped (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO shop.sales VALUES ('2024-01-05', 1, 'Köln', 1.50, 'a'), ('2024-01-06', 2, 'Oslo', 2.25, 'b'), ('2024-02-29', 3, NULL, NULL, NULL), ('2024-03-01', 4, 'Rome', 4, 'd');
INSERT INTO shop.customers VALUES (1, 'Anna', '2024-01-02 03:04:05.678901', true, 0.5, 12345678901234567890123), (2, 'Bob', NULL, false, NULL, NULL), (3, 'Cy', NULL, NULL, 1, 1);
INSERT INTO shop.customers VALUES (2, 'José', '9999-12-31 23:59:59', true, -2.25, -1);
INSERT INTO shop.totals VALUES (1, 10, 0.5, 5, 5, 'a'), (2, 20, 1.5, 6, 6, 'b'), (3, 30, 2, 7, 7, 'c');
INSERT INTO shop.totals VALUES (1, 1, 0.25, 2, 2, 'd');
INSERT INTO shop.dropped VALUES (7), (8);
DELETE FROM shop.sales WHERE id = 2;
DELETE FROM shop.customers WHERE id = 3;
DELETE FROM shop.totals WHERE id = 3;
ALTER TABLE shop.sales RENAME COLUMN city town;
ALTER TABLE shop.sales DROP COLUMN note;
ALTER TABLE shop.sales ADD COLUMN note VARCHAR(10) DEFAULT "none";
ALTER TABLE shop.sales MODIFY COLUMN town VARCHAR(30);
ALTER TABLE shop.totals MODIFY COLUMN hits BIGINT SUM;
INSERT INTO shop.sales VALUES ('2024-01-07', 5, 'Oslo', 5, 'new');
INSERT INTO shop.totals VALUES (1, 5000000000, 1, 9, 9, 'e');
CREATE VIEW shop.large AS SELECT id, town FROM shop.sales WHERE amount > 2;
CREATE ROLE readers;
GRANT SELECT_PRIV ON shop.sales TO ROLE 'readers';
CREATE USER eve IDENTIFIED BY 'sesam' DEFAULT ROLE 'readers';
DROP TABLE shop.dropped;
CREATE REPOSITORY original WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/main";
BACKUP SNAPSHOT shop.early TO original;
DROP REPOSITORY original;
CREATE REPOSITORY attached WITH BROKER local_broker ON LOCATION "file:///tmp/coffer-upgrade/repos/main";
CREATE DATABASE live PROPERTIES ("history_retention" = "3660 DAY");
CREATE TABLE live.orders (a INT NOT NULL, b INT NOT NULL, seq INT, state VARCHAR(10)) UNIQUE KEY (a, b) DISTRIBUTED BY HASH (a) BUCKETS 1 PROPERTIES ("function_column.sequence_col" = "seq");
CREATE TABLE live.prices (id INT NOT NULL, city VARCHAR(10), price DECIMAL(9,2)) DUPLICATE KEY (id, city, price) DISTRIBUTED BY HASH (id) BUCKETS 1;
CREATE VIEW live.charged AS SELECT id, CASE WHEN id = 1 THEN 0 ELSE price END AS price FROM live.prices;
INSERT INTO live.orders VALUES (1, 1, 1, 'test'), (1, 2, 1, 'open'), (2, 1, 1, 'open'), (2, 2, 1, 'test'), (8, 8, 1, 'void'), (9, 9, 1, 'open');
INSERT INTO live.prices VALUES (1, 'Oslo', 1.25), (2, 'Rome', 2.50), (3, NULL, 3.75), (4, 'Rome', 4.25), (5, 'Bern', 5.50);
-- Stream load into live.orders, with a delete sign: 1,2,10,gone,1
CREATE TABLE live.events (id INT NOT NULL, body JSON, tags ARRAY<INT>) PRIMARY KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO live.events VALUES (1, '{"a":1}', [1, 2]), (2, NULL, NULL), (3, NULL, NULL), (4, NULL, NULL), (5, NULL, NULL);
CREATE DATABASE broken;
CREATE TABLE broken.a (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
CREATE TABLE broken.b (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
CREATE TABLE broken.c (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO broken.a VALUES (1);
INSERT INTO broken.b VALUES (2);
INSERT INTO broken.c VALUES (3);
SET GLOBAL rebuild_lost_tablets = false;
CREATE REPOSITORY safe WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/safe";
CREATE REPOSITORY offsite WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/offsite" PROPERTIES ("encryption.passphrase" = "Hidden-upgrade");
CREATE REPOSITORY spare WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/spare";
CREATE DATABASE wide;
CREATE TABLE wide.t (id INT NOT NULL, note STRING DEFAULT "@20,000 times x@") DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO wide.t (id) VALUES (1);
BACKUP SNAPSHOT wide.base TO safe;
INSERT INTO wide.t VALUES (2, 'short');
BACKUP SNAPSHOT wide.layered TO safe PROPERTIES ("type" = "incremental");
DROP SNAPSHOT base ON safe;
DROP DATABASE wide FORCE;
CREATE BACKUP SCHEDULE rare FOR ALL DATABASES TO safe EVERY 3660 DAY PROPERTIES ("continuous" = "1 SECOND", "continuous_retention" = "3660 DAY", "keep_last" = "24", "keep_daily" = "14", "keep_after_loss" = "3660 DAY", "copy_to" = "offsite", "copy_keep_daily" = "30", "verify_every" = "7 DAY", "drill_every" = "3660 DAY");
DELETE FROM live.prices WHERE city IN ('Rome', 'Pisa') AND price > 2.50;
-- The test's FIRST_MOMENT is here.
DELETE FROM live.events WHERE id > 1;
-- Start on 2026-12-28.
-- Lose the tablet of broken.a.
RUN BACKUP SCHEDULE rare;
ALTER SNAPSHOT @newest of shop@ ON safe SET ("hold" = "true");
-- Export and import the metadata: the statements above are in the image, those below in the log.
-- Start on 2026-12-29.
CREATE DATABASE early;
RESTORE SNAPSHOT early.early FROM attached PROPERTIES ("backup_timestamp" = "@early@", "replication_num" = "1");
ALTER TABLE shop.totals MODIFY COLUMN weight DOUBLE SUM;
ALTER TABLE shop.customers RENAME COLUMN name full_name;
ALTER TABLE shop.customers ADD COLUMN tier TINYINT DEFAULT "1";
ALTER TABLE shop.customers DROP COLUMN active;
INSERT INTO shop.totals VALUES (2, 2, 0.125, 1, 1, 'f'), (3, 3, 3, 3, 3, 'g');
INSERT INTO shop.customers VALUES (4, 'Di', NULL, 4, 4, 2), (5, 'Ed', NULL, 5, 5, 2);
DELETE FROM shop.customers WHERE id = 5;
ALTER TABLE shop.sales DROP PARTITION mar;
CREATE USER loader IDENTIFIED BY 'hunter2';
GRANT LOAD_PRIV ON shop.* TO loader;
CREATE READ ONLY REPOSITORY mirror WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/main";
BACKUP SNAPSHOT shop.late TO attached;
CREATE DATABASE late;
RESTORE SNAPSHOT late.late FROM mirror PROPERTIES ("backup_timestamp" = "@late@", "replication_num" = "1");
CREATE DATABASE draft;
CREATE TABLE draft.t (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO draft.t VALUES (1);
RESUME BACKUP SCHEDULE rare;
BACKUP SNAPSHOT live.middle TO safe PROPERTIES ("type" = "incremental");
COPY SNAPSHOT middle FROM safe TO offsite;
CREATE DATABASE frozen FROM SNAPSHOT middle ON safe PROPERTIES ("expire_after" = "3660 DAY");
VERIFY SNAPSHOT middle ON safe PROPERTIES ("mode" = "restore");
-- Stream load into live.orders, with a delete sign: 2,1,10,gone,1
DELETE FROM live.orders WHERE state = 'void';
DROP TABLE live.events;
RECOVER TABLE live.events;
RESTORE DATABASE live FROM safe ON (events AS again);
-- The test's MOMENT is here.
UPDATE live.orders SET state = 'paid' WHERE a = 9;
DELETE FROM live.prices WHERE city IS NULL;
INSERT INTO live.prices VALUES (6, 'Rome', 6.75);
ALTER DATABASE draft RENAME notes;
INSERT INTO notes.t VALUES (2);
-- cofferctl import --from mysql://root@127.0.35.1:24053 --to mysql://root@127.0.35.1:24053 --database notes --to-database followed --follow --once --dir follower
-- Repeat the next statement with n = 1, 2, ... until safe has an index.
BACKUP SNAPSHOT notes.filler_@n@ TO safe PROPERTIES ("type" = "incremental");
BACKUP SNAPSHOT notes.unindexed TO safe PROPERTIES ("type" = "incremental");
CREATE BACKUP SCHEDULE relocated FOR DATABASE notes TO safe EVERY 3660 DAY;
ALTER BACKUP SCHEDULE relocated SET ("repository" = "spare");
-- Lose the tablet of broken.b.
-- tests/native/generate.py native --layout doris-3 --snapshots 3 --file-bytes 256 --bulk 1 2 1
-- cofferctl native vault --location /tmp/coffer-upgrade/native --to /tmp/coffer-upgrade/repos/vault --snapshot snap_1 --snapshot snap_2
-- cofferctl repository hold --location /tmp/coffer-upgrade/repos/vault --snapshot snap_1
-- Record the results, and suspend the backend so that the next two jobs cannot finish.
COPY SNAPSHOT layered FROM safe TO spare;
PAUSE COPY ON spare;
VERIFY SNAPSHOT layered ON safe;
PAUSE VERIFY ON safe;
ALTER SNAPSHOT layered ON safe SET ("hold" = "true");
