/** Wraps a real replica and replaces some of its members, including getters. */
import type { ReplicaHandler } from "@quipu/shard";

export function changedReplica(replica: ReplicaHandler, changes: Partial<ReplicaHandler>): ReplicaHandler {
  return new Proxy(replica, {
    get(target, name) {
      if (name in changes) return Reflect.get(changes, name) as unknown;
      const member: unknown = Reflect.get(target, name, target);
      return typeof member === "function" ? (member.bind(target) as unknown) : member;
    },
  });
}
