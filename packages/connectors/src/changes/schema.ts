/**
 * The table `quipu_changes`: the last value of each counter, for joins and reports. `quipu changes` keeps it up to
 * date.
 */

/** The PostgreSQL setting with which `quipu changes` marks its own transactions, so that the trigger ignores them. */
export const writerSetting = "quipu.writes_changes";

/**
 * The SQL that creates the tables. `round` is internal to `quipu changes`: after it has read all counters again, rows
 * of an older round belong to counters that no longer exist. The second table has the position up to which changes are
 * written. Its `version` changes with each write (docs/design/interfaces.md#changes-table).
 *
 * If anybody else changes the rows, the trigger clears all positions, so that the counters are read again. It runs
 * before the statement, so that both writers lock the position first, and with the rights of its owner, so that the
 * other writer needs none for the second table. `ALWAYS` makes it run even under `session_replication_role = replica`,
 * with which tools load and clean databases.
 */
export const schema: string = `CREATE TABLE quipu_changes (
  key text PRIMARY KEY,
  value bigint NOT NULL,
  changed_at timestamptz NOT NULL DEFAULT now(),
  round bigint NOT NULL
) WITH (fillfactor = 70);
DROP TABLE IF EXISTS quipu_changes_position;
CREATE TABLE quipu_changes_position (
  prefix text PRIMARY KEY,
  position text,
  round bigint NOT NULL,
  version uuid NOT NULL
);
COMMENT ON TABLE quipu_changes IS 'The counters of Quipu, kept up to date by "quipu changes"';
CREATE OR REPLACE FUNCTION quipu_changes_refill() RETURNS trigger LANGUAGE plpgsql
  SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('${writerSetting}', true) IS DISTINCT FROM 'on' THEN
    EXECUTE format('UPDATE %I.quipu_changes_position SET position = NULL, version = gen_random_uuid()', TG_TABLE_SCHEMA);
  END IF;
  RETURN NULL;
END $$;
REVOKE ALL ON FUNCTION quipu_changes_refill FROM PUBLIC;
CREATE TRIGGER quipu_changes_refill BEFORE INSERT OR UPDATE OF key, value, round OR DELETE OR TRUNCATE ON quipu_changes
  FOR EACH STATEMENT EXECUTE FUNCTION quipu_changes_refill();
ALTER TABLE quipu_changes ENABLE ALWAYS TRIGGER quipu_changes_refill;
`;
