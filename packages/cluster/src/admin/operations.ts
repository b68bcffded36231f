/** The list of operations that operators may request. Their types, their schema and their dispatch derive from it. */
export { addNode, moveNode, promoteNode, replaceNode } from "./change-nodes.ts";
export { moveShard } from "./move-shard.ts";
export { autoscale, orderMachine, pausePlanner, recordMachine, setReplicas } from "./planning.ts";
export { drainNode, removeNode } from "./remove-node.ts";
export { splitShard } from "./split-shard.ts";
export { promoteStandby, retire } from "./standby.ts";
export { switchEngine } from "./switch-engine.ts";
export { transferLeadership } from "./transfer-leadership.ts";
export { voidCommand } from "./void-command.ts";
