/**
 * The files with operations that operators may request. Every `AdminOperation` that they export is one, so the types of
 * the requests, their schema and their dispatch need no other list.
 */
export * from "./cancel-work.ts";
export * from "./change-nodes.ts";
export * from "./init.ts";
export * from "./merge-shards.ts";
export * from "./move-shard.ts";
export * from "./planning.ts";
export * from "./recover-shard.ts";
export * from "./remove-node.ts";
export * from "./split-shard.ts";
export * from "./standby.ts";
export * from "./switch-engine.ts";
export * from "./transfer-leadership.ts";
export * from "./upgrade.ts";
export * from "./void-command.ts";
