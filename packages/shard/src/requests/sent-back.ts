/**
 * The error for commands that were in flight when their shard was split (docs/design/sharding.md#splits). They were
 * certainly not executed. The router and the transaction coordinators resend them according to the new map, so clients
 * do not see this error.
 */
import { QuipuError } from "@quipu/core";

export class SentBack extends QuipuError {
  constructor() {
    super("OVERLOADED", "the shard was split while the command was on its way; nothing was changed, retry");
  }
}
