/** The error for a broken rule of transactions, which the property test looks for. */
export class BrokenRule extends Error {}

export function must(condition: boolean, rule: string): void {
  if (!condition) throw new BrokenRule(rule);
}
