/** A rule of transactions was broken: what the property looks for. */
export class BrokenRule extends Error {}

export function must(condition: boolean, rule: string): void {
  if (!condition) throw new BrokenRule(rule);
}
