/**
 * `Q.FENCE lock token command…`: runs the command only if the token holds the lock, checked atomically. `Q.FENCE lock
 * token EXEC` does the same for the open MULTI.
 */
import type { CommandEntry, CommandTable } from "../base/connection-interface.ts";
import { fenceName, fenceWords, isExec, keysOfInner, readInner } from "./inner-command.ts";
import { isNotPlanned } from "./transactions.ts";

export function fenceCommands(table: CommandTable): readonly CommandEntry[] {
  return [
    {
      name: fenceName,
      syntax: "key token command [argument ...]",
      arity: -4,
      flags: ["write", "denyoom", "movablekeys"],
      movableKeys: (args) => [1, ...keysOfInner(table, args, fenceWords)],
      group: "quipu",
      since: "0.1.0",
      summary: "Run a command only if a fencing token still holds its lock",
      complexity: "That of the command",
      action: {
        type: "flow",
        isImmediate: true,
        mustWait: (connection, args) => isExec(args, fenceWords) && isNotPlanned(connection),
        run(connection, args) {
          const { command, format, context } = readInner(table, connection, args, "Q.FENCE");
          connection.submitCommand(command, format, context);
        },
      },
    },
  ];
}
