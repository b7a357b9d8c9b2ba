ALTER SYSTEM ADD BACKEND "127.0.35.1:24050";
ALTER SYSTEM ADD BROKER local_broker "127.0.35.1:24052";
-- Wait until both are alive.
CREATE REPOSITORY safe WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/safe";
CREATE REPOSITORY offsite WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/offsite" PROPERTIES ("encryption.passphrase" = "Hidden-upgrade");
CREATE REPOSITORY checked WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/checked";
CREATE REPOSITORY suspect WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/suspect";
CREATE REPOSITORY transit WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/transit";
CREATE REPOSITORY retired WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/retired";
CREATE DATABASE live PROPERTIES ("history_retention" = "3660 DAY");
CREATE TABLE live.t (id INT NOT NULL, note VARCHAR(10)) DUPLICATE KEY (id) PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN ("10"), PARTITION high VALUES LESS THAN ("20")) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO live.t VALUES (1, 'a'), (2, 'bb'), (3, 'c'), (11, 'd');
CREATE DATABASE hurt;
CREATE TABLE hurt.t (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO hurt.t VALUES (1), (2);
CREATE DATABASE forged;
CREATE TABLE forged.t (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO forged.t VALUES (1);
ALTER TABLE forged.t ADD COLUMN e INT DEFAULT "707";
CREATE DATABASE aside;
CREATE TABLE aside.waiting (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
CREATE TABLE aside.dismissed (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
CREATE TABLE aside.recovered (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO aside.waiting VALUES (1);
CREATE DATABASE moved;
CREATE TABLE moved.t (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
INSERT INTO moved.t VALUES (1);
-- On the peer: CREATE REPOSITORY transit WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/transit";
-- On the peer: CREATE DATABASE standby;
-- On the peer: CREATE TABLE standby.t (id INT NOT NULL) DUPLICATE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 1;
-- On the peer: INSERT INTO standby.t VALUES (1);
-- For one pass: cofferctl migrate --from @peer@ --to @this@ --repository transit --database standby --follow
BACKUP SNAPSHOT hurt.noted TO retired;
DROP REPOSITORY retired;
BACKUP SNAPSHOT forged.older TO checked;
BACKUP SNAPSHOT forged.wrong TO checked;
-- Forge wrong in checked.
VERIFY SNAPSHOT wrong ON checked PROPERTIES ("mode" = "restore");
BACKUP SNAPSHOT hurt.first TO suspect PROPERTIES ("type" = "full");
-- Flip a bit in the pack of first in suspect.
-- This fails: RESTORE SNAPSHOT hurt.first FROM suspect ON (t AS never) PROPERTIES ("force_download" = "true");
CREATE REPOSITORY shared WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/shared";
CREATE READ ONLY REPOSITORY mirror WITH LOCAL ON LOCATION "file:///tmp/coffer-upgrade/repos/shared";
BACKUP SNAPSHOT hurt.in_image TO shared PROPERTIES ("type" = "full");
-- Flip a bit in the pack of in_image in shared.
VERIFY SNAPSHOT in_image ON mirror;
CREATE BACKUP SCHEDULE rare FOR ALL DATABASES TO safe EVERY 3660 DAY PROPERTIES ("continuous" = "1 SECOND", "continuous_retention" = "3660 DAY", "keep_last" = "2", "copy_to" = "offsite", "verify_every" = "3660 DAY");
DELETE FROM live.t WHERE length(note) = 2;
-- Export the metadata with cofferctl.
INSERT INTO aside.waiting VALUES (2), (3);
INSERT INTO aside.dismissed VALUES (4);
INSERT INTO aside.recovered VALUES (5);
-- Import that export: the statements before it are in the image, those below in the log.
DISMISS SET ASIDE ROWS FOR TABLE aside.dismissed;
RECOVER SET ASIDE ROWS FOR TABLE aside.recovered;
-- On the peer: INSERT INTO standby.t VALUES (2);
-- For one pass: cofferctl migrate --from @peer@ --to @this@ --repository transit --database standby --follow
-- cofferctl migrate --from @this@ --to @peer@ --repository transit --database moved --cutover
RESUME BACKUP SCHEDULE rare;
RUN BACKUP SCHEDULE rare;
TRUNCATE TABLE live.t PARTITION (high);
INSERT INTO live.t VALUES (12, 'e');
-- The test's MOMENT is here.
RECOVER PARTITION high FROM live.t REPLACE;
DELETE FROM live.t WHERE id + 1 = 4;
VERIFY SNAPSHOT @newest of live@ ON safe PROPERTIES ("mode" = "restore");
BACKUP SNAPSHOT hurt.rotten TO checked PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.no_pack TO checked PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.no_meta TO checked PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.no_info TO checked PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.half_dropped TO checked PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.dropped TO checked PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.intact TO checked PROPERTIES ("type" = "full");
COPY SNAPSHOT wrong FROM checked TO offsite;
-- Flip a bit in the pack of rotten in checked.
-- Delete the pack of no_pack in checked.
-- Delete the meta of no_meta in checked.
-- Delete the info of no_info in checked.
VERIFY REPOSITORY checked;
DROP SNAPSHOT dropped ON checked WITHOUT PRUNE;
DROP SNAPSHOT half_dropped ON checked WITHOUT PRUNE;
-- Put back the info of half_dropped in checked.
BACKUP SNAPSHOT hurt.in_log TO shared PROPERTIES ("type" = "full");
-- Flip a bit in the pack of in_log in shared.
VERIFY SNAPSHOT in_log ON mirror;
BACKUP SNAPSHOT hurt.second TO suspect PROPERTIES ("type" = "full");
BACKUP SNAPSHOT hurt.pruned TO suspect PROPERTIES ("type" = "full");
-- Delete the pack of pruned in suspect.
PRUNE REPOSITORY suspect;
-- Delete the pack of second in suspect.
-- This fails: RESTORE SNAPSHOT hurt.second FROM suspect ON (t AS never) PROPERTIES ("force_download" = "true");
