/** Types for the parts of redlock 4 that the tests use. The package has none. */
declare module "redlock" {
  export default class Redlock {
    constructor(clients: readonly unknown[], options: { retryCount: number; retryDelay: number; retryJitter: number });
    lock(name: string, ttlMs: number): Promise<Lock>;
  }

  interface Lock {
    extend(ttlMs: number): Promise<Lock>;
    unlock(): Promise<void>;
  }
}
