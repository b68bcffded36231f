/** The column "what to do" of docs/reference/errors.md, in Markdown. No program needs it at run time. */
import type { ErrorCode } from "@quipu/core";

export const errorAdvice: Readonly<Record<ErrorCode, string>> = {
  INVALID_ARGUMENT: "Correct the request. Repeating it gives the same error.",
  NOT_AN_INTEGER:
    "Read the value. An argument must be a decimal number from -2^63 to 2^63 - 1, without `+`, spaces or leading zeros.",
  WRONG_TYPE:
    "Use another key, or the commands on [hashes](resp.md#count-in-hashes) or [sets](resp.md#sets-and-sorted-sets). `TYPE key` shows what the key is.",
  NOT_A_FLOAT: "Read the value, or send a decimal number.",
  NOT_FINITE: "Use a smaller step.",
  OVERFLOW: "Use a smaller step, or a second counter.",
  OUT_OF_BOUNDS: "Treat it as an answer: sold out, or quota used up. `Q.BOUND key` shows the bounds.",
  BOUND_EXCLUDES_VALUE:
    "Change their values first. Or repeat with `FORCE`; then Quipu accepts only changes towards the allowed range.",
  HELD: "Settle or release them; `Q.HOLDS KEY key` lists them. Or set the counter instead of deleting it.",
  HOLD_ENDED: "The message says which. Use a new id for a new hold.",
  GONE: "Settle the hold with the amounts of its other counters, or release it.",
  NO_HOLD: "Check the id. Take what you need with a new hold.",
  KEPT: "Correct the usage with an addition, start a new period (`Q.NEWPERIOD`), or erase the customer (`Q.ERASE`).",
  ONLY_UP: "Add to the counter, or change the rule (`Q.RULE SHOW key`).",
  FENCED: "Stop the work that needs the lock. Take the lock again, and read again what you want to change.",
  PRECONDITION_FAILED: "Read the counter again and decide again.",
  CONFLICT:
    "Retry. If an operator's command gets it, the message says what to do. If it happens often, look for transactions that read or set counters which many clients change. Additions do not conflict with each other.",
  CROSS_SLOT: "Name the keys `{order:17}:a`, `{order:17}:b`: the text between the braces determines the shard.",
  NO_SCRIPT:
    "Send the text with `EVAL` or `SCRIPT LOAD`, and repeat the request; its idempotency key may stay the same. If it was a `MULTI`, none of its commands was done.",
  NOT_FOUND: "Nothing, if this answers your question. `add` creates a counter.",
  KEY_TOO_LARGE: "Use a shorter key; the message names the limit.",
  VALUE_TOO_LARGE:
    "Use a shorter value, or fewer large values in one request ([limits](resp.md#limits)). For a hash with more than 100,000 fields use `HSCAN` instead of `HGETALL`.",
  TOO_MANY_STEPS:
    "Divide the script or the transaction, shorten the pattern, or use `SCAN` instead of `KEYS`. An operator can raise `request-steps` ([steps](resp.md#steps)).",
  IDEMPOTENCY_MISMATCH: "Use a new key for each new request. Check whether two clients generate the same keys.",
  IDEMPOTENCY_EXPIRED: "The change may have been made long ago. Check this, then send the request with a new key.",
  SESSION_EXPIRED:
    "Open a new session; the SDK does this by itself for new requests. Read the counter before you repeat an old request.",
  SESSION_NUMBER_USED:
    "The client sent a number that it had marked as finished. Check whether two processes share one session.",
  OVERLOADED:
    "Retry with growing pauses. If a user has reached a [limit](../operate/configuration.md#limits-of-users), it has to free something, or an admin has to raise the limit.",
  UNAUTHENTICATED: "Send a token: `AUTH token`, or the header `Authorization: Bearer token`.",
  NOT_PERMITTED:
    "Ask an admin for the right: `quipu user add NAME --write PREFIX`. The rule for one key needs `--rules PREFIX`; only admins change those of prefixes.",
  ORIGIN_REFUSED: "If the page is yours, add its host to `--allowed-hosts`, or set `--admin-secret-file`.",
  READ_ONLY:
    "Send changes to the other cluster, or [promote](../operate/standby-clusters.md#promote-the-standby) this one.",
  INDOUBT:
    "Repeat with the same idempotency key or session number: Quipu applies the request once and returns the first reply. Without one, read the counter first.",
  CONNECTION_LOST: "As for `INDOUBT`. The SDK repeats by itself, with the same session number.",
  SHUTTING_DOWN: "Retry on another node, or when the server is back.",
  NOT_READY: "Wait, or use another node. If the error persists, fix what the message names.",
  LOG_SEALED:
    "Nothing: Quipu writes the record to the next segment. Only code that uses the log directly sees this error.",
  LOG_APPEND_UNKNOWN:
    "Nothing: Quipu writes the record again, with the same id. Only code that uses the log directly sees this error.",
  LOG_CORRUPT:
    "Do not change the data directory or the data in the datastore. Check the disk, or who else writes there. If PostgreSQL was restored or failed over, see [a database that went back in time](../operate/datastore.md#a-database-that-went-back-in-time). Restore a backup. Quipu does not guess which data was right.",
  LOG_FULL: "Raise etcd's quota, or compact and defragment etcd. Writes work again when there is space.",
  NOQUORUM:
    "Retry. `quipu status` shows which nodes are down; for a datastore, the message names the addresses and their answers. Quipu continues by itself when they are back.",
  STORE_CORRUPT:
    "Do not change the data directory. Check the disk, and restore a backup. A node of a cluster [repairs itself](../operate/operations.md#trouble-with-disks).",
  BACKUP_CORRUPT: "Check the key. Use another backup, or another copy of this one (`quipu backup verify`).",
  BACKUP_LOCATION_UNUSABLE: "The message says why: check owner and permissions, or the credentials of the store.",
  STATE_DIVERGED:
    "Retry on another node. If a start, a restore or a standby ends with this error and names two versions, use the one that wrote the log. Otherwise keep the data directory and report a bug. To go on without that build, see [operations](../operate/operations.md#a-replay-computes-other-numbers).",
  REPLICA_STOPPED:
    "Retry, on another node if there is one. `quipu status` says whether an operator has to act: [operations](../operate/operations.md#a-command-stops-a-shard).",
  INTERNAL: "Report the bug, with the line from the server's log. The same request will probably fail again.",
  VERSION_TOO_OLD: "Install the version that the other nodes run. A finished upgrade cannot be rolled back.",
  VERSION_TOO_NEW: "Upgrade one version at a time, and run `quipu cluster upgrade --finish` after each.",
  DATA_DIRECTORY_IN_USE: "Stop the other process, or choose another directory.",
  DATA_DIRECTORY_UNUSABLE: "Check that the path exists, its owner and its permissions.",
  DATA_DIRECTORY_LOST:
    "Put the directory back, or read out the values before you stop the server: [operations](../operate/operations.md#trouble-with-disks).",
  DISK_FULL: "Free some space, or enlarge the disk. Writes work again without a restart.",
  DISK_FAILED:
    "Check the disk, then start the server again; all acknowledged changes are on it. Requests without a reply: as for `INDOUBT`.",
  PORT_IN_USE: "Choose another port, or stop the other process.",
  PUBLIC_BIND_REFUSED: "Set `--admin-secret-file`, or listen on 127.0.0.1.",
  INVALID_CONFIGURATION: "The message names the setting; `quipu start --help` lists all.",
};
