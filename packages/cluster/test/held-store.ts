/** Makes the state store of a node slow for one shard, so that a test decides when a replica starts or closes. */
import type { TestHost } from "@quipu/simulator/testing";

export interface HeldStore {
  /** True once an operation has had to wait. */
  readonly isReached: () => boolean;
  readonly release: () => void;
}

/** Holds a starting replica before it knows whether the store has its state. The hold ends with a restart. */
export function holdLoad({ store }: TestHost, shard: number): HeldStore {
  const { pass, ...held } = gateOf(shard);
  const has = store.has.bind(store);
  store.has = (number) => pass(number, () => has(number));
  return held;
}

/** Holds the checkpoints and snapshot installations of a shard just before they take effect. */
export function holdWrites({ store }: TestHost, shard: number): HeldStore {
  const { pass, ...held } = gateOf(shard);
  const update = store.update.bind(store);
  store.update = (number, ...change) => pass(number, () => update(number, ...change));
  return held;
}

function gateOf(shard: number) {
  let waiting: (() => void)[] | undefined = [];
  let isReached = false;
  return {
    isReached: (): boolean => isReached,
    release(): void {
      for (const resume of waiting ?? []) resume();
      waiting = undefined;
    },
    pass: <Result>(number: number, operation: () => Promise<Result>): Promise<Result> => {
      if (number !== shard || waiting === undefined) return operation();
      isReached = true;
      return new Promise<void>((resume) => waiting?.push(resume)).then(operation);
    },
  };
}
