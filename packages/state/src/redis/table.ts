/** The table of the Redis commands on data. Clients, transactions, batches, HTTP and scripts all use these rows. */
import { channelCommands } from "./channels.ts";
import { counterCommands } from "./counters.ts";
import { expiryCommands } from "./expiry.ts";
import { grantCommands } from "./grants.ts";
import { hashCommands } from "./hashes.ts";
import { holdCommands } from "./holds.ts";
import { keyCommands } from "./keys.ts";
import { lockCommands } from "./locks.ts";
import type { OperationCommand } from "./rows.ts";
import { setCommands, sortedSetCommands } from "./sets.ts";
import { stringCommands } from "./strings.ts";
import { windowCommands } from "./windows.ts";

export const operationCommands: readonly OperationCommand[] = [
  ...stringCommands,
  ...counterCommands,
  ...keyCommands,
  ...expiryCommands,
  ...hashCommands,
  ...setCommands,
  ...sortedSetCommands,
  ...holdCommands,
  ...grantCommands,
  ...windowCommands,
  ...lockCommands,
  ...channelCommands,
];
