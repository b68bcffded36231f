/** Says what differs between two plans files, and for how many customers. */
import type { LimitDefinition, PlanChange, PlanDefinition, PlanPeriod, PlansFile } from "@quipu/core";

/** The customers of a book, summed over its shards. */
export interface CustomerCounts {
  /** Those who were given this plan. */
  ofPlan(plan: string): number;
  /** Those who have counters, but no plan of their own. Null if the counters were not read. */
  readonly unplanned: number | null;
  /** Those who are above a lowered limit. Null if that is not known. */
  above(plan: string, limit: string): number | null;
}

const textOf = (definition: LimitDefinition | PlanPeriod | undefined): string | null =>
  definition === undefined
    ? null
    : Object.entries(definition)
        .flatMap(([name, value]) => (value === undefined ? [] : `${name}: ${String(value)}`))
        .join(", ");

/** Users choose the names, and an object has a `constructor` of its own. */
const mapOf = <Value>(record: Readonly<Record<string, Value>> = {}): ReadonlyMap<string, Value> =>
  new Map(Object.entries(record));

const namesIn = (...maps: readonly ReadonlyMap<string, unknown>[]): readonly string[] => [
  ...new Set(maps.flatMap((map) => [...map.keys()])),
];

/** Both files must be checked ones, which spell each value in one way. */
export function planChanges(
  old: PlansFile | null,
  next: PlansFile,
  counts: CustomerCounts | null,
): readonly PlanChange[] {
  const changes: PlanChange[] = [];
  const note = (change: Pick<PlanChange, "subject" | "before" | "after"> & Partial<PlanChange>): void => {
    const { subject, plan = null, limit = null, before, after, customers = null, customersAbove = null } = change;
    if (before !== after) changes.push({ subject, plan, limit, before, after, customers, customersAbove });
  };
  const noteLimits = (
    plan: string | null,
    from?: PlanDefinition,
    to?: PlanDefinition,
    customers: number | null = null,
  ): void => {
    const [before, after] = [mapOf(from), mapOf(to)];
    for (const limit of namesIn(after, before)) {
      const texts = { before: textOf(before.get(limit)), after: textOf(after.get(limit)) };
      const customersAbove = plan === null ? null : (counts?.above(plan, limit) ?? null);
      note({ subject: plan === null ? "shared" : "limit", plan, limit, ...texts, customers, customersAbove });
    }
  };
  const unplanned = counts?.unplanned ?? null;
  note({ subject: "default", before: old?.default ?? null, after: next.default ?? null, customers: unplanned });
  note({ subject: "period", before: textOf(old?.period), after: textOf(next.period) });
  const [before, after] = [mapOf(old?.plans), mapOf(next.plans)];
  for (const plan of namesIn(after, before)) {
    const byDefault = plan === next.default ? unplanned : 0;
    const customers = counts === null || byDefault === null ? null : counts.ofPlan(plan) + byDefault;
    const [from, to] = [before.get(plan), after.get(plan)];
    note({ subject: "plan", plan, before: from ? plan : null, after: to ? plan : null, customers });
    if (to !== undefined) noteLimits(plan, from, to, customers);
  }
  noteLimits(null, old?.shared, next.shared);
  return changes;
}
