/** The TypeScript SDK: sessions, batches, exact counts through reconnects. */
export { type ErrorCode, type Outcome, QuipuError, type RefusalFields } from "@quipu/core";
export type {
  DecisionProblem,
  LimitDefinition,
  PlanAmount,
  PlanChange,
  PlanChanges,
  PlanDefinition,
  PlanPeriod,
  PlansFile,
  UsageRow,
  Verdict,
} from "@quipu/core";
export type { BalancerName } from "@quipu/routing";
export type { HoldListOptions, ListOptions, LockListOptions, WindowListOptions } from "./base-client.ts";
export { type Client, connect } from "./client.ts";
export type {
  ChangeOptions,
  CommandWords,
  ExpiryOptions,
  Fence,
  GrantOptions,
  RevokeOptions,
  Word,
} from "./commands.ts";
export type {
  AddWithinOptions,
  Counter,
  ExpireOptions,
  RenameOptions,
  SetOptions,
  ThrottleOptions,
} from "./counter.ts";
export type { Customer, CustomerChangeOptions, Period } from "./customer.ts";
export type { CallOptions } from "./deadline.ts";
export {
  commonFailureCodes,
  type Failure,
  type FailureCode,
  failureCodes,
  isFailureOf,
  type Method,
} from "./failures.ts";
export type { Hash } from "./hash.ts";
export type { HistoryOptions } from "./history.ts";
export type { Amounts, Hold, HoldOptions } from "./hold.ts";
export type { LeadOptions, Lock, LockOptions } from "./lock.ts";
export { type HonoContext, honoLimiter } from "./middleware/hono.ts";
export type { LimiterOptions } from "./middleware/limiter.ts";
export { expressLimiter, fastifyLimiter } from "./middleware/node-http.ts";
export type { Attributes, LimitState, MeterAmounts } from "./passes/decision.ts";
export type { AdmitOptions } from "./passes/keeper.ts";
export type { Pass } from "./passes/pass.ts";
export type { UnbookedPass } from "./passes/unbooked.ts";
export type { CreditOptions, CustomerLimits, CustomerSettings, PlanCustomer } from "./plan-customer.ts";
export type { ApplyOptions, Plans, PlansOptions, RefusedCount, UsageOptions } from "./plans.ts";
export type { Presence, PresenceOptions } from "./presence.ts";
export type { CommandReply, Reply } from "./operations.ts";
export type { ClientOptions } from "./options.ts";
export type {
  AddWithinResult,
  Bounds,
  RuleResult,
  ChangeAuthor,
  CompareAndSetResult,
  CounterChange,
  CounterHistory,
  CounterInfo,
  CustomerInfo,
  CustomerKey,
  CustomerPeriod,
  Grant,
  GrantResult,
  HoldInfo,
  KeyWindows,
  ListedLock,
  PartResult,
  PastWindow,
  PeriodResult,
  RevokeResult,
  SettleResult,
  ThrottleResult,
  UsageWindow,
} from "./results.ts";
export type { ChangeEvent, WarningEvent, GapEvent, WatchEvent, WatchOptions } from "./watch.ts";
export type { WindowRange } from "./windows.ts";
export type { KeyRule, KeyRuleOptions, ListedRule, RuleOptions, RuleProperties } from "./rules.ts";
export type { Requirement, Step, StepResults, TransactionBuilder, TransactionOptions } from "./transaction.ts";
export { type Unbooked, UnbookedError } from "./unfinished.ts";
export type { TlsSettings } from "./ports.ts";
