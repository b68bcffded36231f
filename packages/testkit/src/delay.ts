/** Waits in real time, for demos and between faults. Tests must never use it to wait for a result. */

export function delay(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Rejects if `work` takes longer than `msMax`. `describe` returns the state for the error message. */
export async function within<Result>(
  msMax: number,
  what: string,
  work: Promise<Result>,
  describe: () => Promise<string> = () => Promise.resolve("no details"),
): Promise<Result> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<"late">((resolve) => (timer = setTimeout(() => resolve("late"), msMax)));
  const isLate = await Promise.race([work.then(() => false), late.then(() => true)]).finally(() => clearTimeout(timer));
  if (!isLate) return work;
  work.catch(() => undefined);
  throw new Error(`${what}: not finished after ${msMax / 1000} s; ${await describe()}`);
}
