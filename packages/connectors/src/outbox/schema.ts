/**
 * The table `quipu_outbox`. An application inserts commands in its own transactions; `quipu outbox` runs them and
 * deletes their rows, or writes the result into them. docs/design/interfaces.md#outbox,
 * docs/design/interfaces.md#recount-and-jobs.
 */

/** The longest command. It is limited because the commands of a thousand rows are in memory together. */
const commandCharactersMax = 65_536;

/** The condition for rows whose command is still to be run. */
export const isOpenSql = "error IS NULL AND done_at IS NULL";

/**
 * The SQL that creates the table.
 *
 * - `once` is the idempotency key. It is random, so that a restored database, which reuses ids, never repeats one.
 * - Rows live for milliseconds. So vacuum starts after a number of dead rows, not after a share of the table, and does
 *   not truncate the file: that needs a lock that blocks the application.
 */
export const schema: string = `CREATE TABLE quipu_outbox (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  command text NOT NULL CHECK (length(command) BETWEEN 1 AND ${commandCharactersMax}),
  reference text,
  reply jsonb,
  error text,
  done_at timestamptz,
  created_at timestamptz NOT NULL DEFAULT now(),
  sent_at timestamptz,
  once uuid NOT NULL DEFAULT gen_random_uuid()
) WITH (
  fillfactor = 60,
  autovacuum_vacuum_scale_factor = 0,
  autovacuum_vacuum_threshold = 5000,
  autovacuum_vacuum_cost_delay = 0,
  vacuum_truncate = false
);
COMMENT ON TABLE quipu_outbox IS 'Commands for Quipu: "quipu outbox" runs each one once';
COMMENT ON COLUMN quipu_outbox.reference IS 'Your own id. A row that has one stays, with its result, until you delete it';
COMMENT ON COLUMN quipu_outbox.error IS 'Why the command was refused. Set it to null to try again';
CREATE INDEX quipu_outbox_open ON quipu_outbox (id) WHERE ${isOpenSql};
CREATE INDEX quipu_outbox_reference ON quipu_outbox (reference) WHERE reference IS NOT NULL;
`;
