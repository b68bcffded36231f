/**
 * What a replica answers to commands that were on their way when their shard was split (decision 0041). They were surely not done.
 * The router and the coordinators of transactions send them again by the new map, so clients do not see this error.
 */
import { QuipuError } from "@quipu/core";

export class SentBack extends QuipuError {
  constructor() {
    super("OVERLOADED", "the shard was split while the command was on its way; nothing was changed, retry");
  }
}
