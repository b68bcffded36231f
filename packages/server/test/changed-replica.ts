/** The real replica with some members replaced, also getters. */
import type { ReplicaDoor } from "@quipu/shard";

export function changedReplica(replica: ReplicaDoor, changes: Partial<ReplicaDoor>): ReplicaDoor {
  return new Proxy(replica, {
    get(target, name) {
      if (name in changes) return Reflect.get(changes, name) as unknown;
      const member: unknown = Reflect.get(target, name, target);
      return typeof member === "function" ? (member.bind(target) as unknown) : member;
    },
  });
}
