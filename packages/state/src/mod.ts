/** The replicated state machine: exact counters, bounds, expiry, exactly-once. Pure. */
export { firstKeyOf, scopeOf } from "./apply/apply-once.ts";
export type { ChangeSink } from "./storage/change-tracker.ts";
export type { FrozenChanges, StoreEntry } from "./machine/checkpoint.ts";
export { readCommand, writeCommand } from "./record/codec.ts";
export { databaseCount, type ExpiryChange, itemsMax, lsnCodec, systemDatabase } from "./common/codec-fields.ts";
export { outcomeCodec, readOutcome, writeOutcome } from "./common/codec-outcome.ts";
export {
  type Command,
  costOf,
  costOfKeys,
  type OnceCommand,
  operationsOf,
  type SessionCommand,
  type TransactionCommand,
} from "./record/command.ts";
export { compareDecimals, type Decimal, type DecimalFailure, formatDecimal, parseDecimal } from "./common/decimal.ts";
export { featureLevelMax, firstFeatureLevel } from "./common/feature-level.ts";
export { globMatches } from "./common/glob.ts";
export {
  clientDatabaseOf,
  clientKeyOf,
  fieldName,
  fieldNameBytes,
  firstFieldDatabase,
  writeFieldKey,
} from "./common/field-name.ts";
export { hashValue } from "./common/counter-entry.ts";
export type { Database, KeyName, Position } from "./common/keys.ts";
export { defaultLimits, type MachineLimits } from "./common/limits.ts";
export {
  commandHasOutcome,
  commandWaits,
  commandWasRun,
  CounterMachine,
  type MachineOptions,
} from "./machine/machine.ts";
export type { MachineStatistics } from "./machine/machine-view.ts";
export type {
  CounterFailpoint,
  LockFailpoint,
  ScriptFailpoint,
  SplitFailpoint,
  TransactionFailpoint,
  UserFailpoint,
} from "./common/failpoint.ts";
export type { DatabaseStatistics } from "./common/keyspace.ts";
export { isStep } from "./record/opcodes.ts";
export {
  type DatabaseOperation,
  eachKey,
  isOnDatabase,
  isRead,
  type Operation,
  operationCodec,
  type ReadOperation,
  readOperation,
  type WriteOperation,
  writeOperation,
} from "./operations/operations.ts";
export type { ExpireConditions } from "./operations/keys.ts";
export { isThrottleRate, type ThrottleRate } from "./operations/counters.ts";
export { type OutcomeValue, RunOutcome } from "./common/outcome.ts";
export { commandOf, commandsOf, eachKeyIn, featureLevelOf, RecordBuilder } from "./record/record.ts";
export {
  readRecordId,
  recordFeatureLevel,
  recordHeaderBytes,
  type RecordId,
  withoutCommands,
  withVoided,
} from "./common/record-header.ts";
export { ApplyFailure, commandPlaceText } from "./apply/apply-failure.ts";
export { removalPlace } from "./tables/counters/removals.ts";
export { hasSplit, readBehindCut } from "./machine/cut.ts";
export { type Breach, BreachSearch, firstBreaches } from "./searches/breach-search.ts";
export { LeastLeftSearch, type LeftOfCounter } from "./searches/least-left.ts";
export { OldestHoldsSearch, type OldHold } from "./searches/oldest-holds.ts";
export { type OnlyUpCounter, OnlyUpSearch } from "./searches/only-up-search.ts";
export { WindowSearch } from "./searches/window-search.ts";
export { decodeWindow, type Window, WindowTimes, type ZoneOffset } from "./tables/rules/window.ts";
export { isWarningLevel, type WarningEnd, type WarningLevel } from "./tables/rules/warning-level.ts";
export { RuleSet } from "./tables/rules/rule-set.ts";
export {
  decodeRules,
  prefixBytesMax,
  retentionMsMax,
  type Rule,
  type RuleList,
  type RuleProperties,
  rulesMax,
} from "./tables/rules/rule.ts";
export { sharesOfHold } from "./tables/holds/hold.ts";
export { holdFingerprint } from "./holds/open-hold.ts";
export { type CommandPlace, commandPlaceCodec, type Resumed } from "./common/resumed.ts";
export type { SplitCommand } from "./common/split-command.ts";
export { scriptBytesMax, scriptName } from "./tables/scripts/script-store.ts";
export { scanCursor, scanCursorEnd, slotOfCursor } from "./storage/slot-lists.ts";
export type { PlacedOutcome, StepAnswer } from "./tables/transactions/answers.ts";
export { decodeStepAnswer } from "./tables/transactions/codec-answer.ts";
export type {
  AttemptCommand,
  BranchWork,
  CompleteCommand,
  Condition,
  DecideCommand,
  FinishCommand,
  ForgetCommand,
  PreCommitCommand,
  PrepareCommand,
  RefuseCommand,
  ResolveCommand,
  TransactionStep,
  Watch,
} from "./record/step-commands.ts";
export type { CommitProtocol, TransactionId, TransactionOnce } from "./common/transaction-id.ts";
export type { TransactionInProgress } from "./transactions/view.ts";
export { fingerprintOf } from "./apply/fingerprint.ts";
export { ChangeSearch, type FoundChange } from "./watch/change-search.ts";
export { type ChangedBy, lastOperations } from "./watch/last-operations.ts";
export type { KeyWatcher, WatchedChange, WatchedRecord, WatchedValue } from "./watch/key-watch.ts";
export { warnedName, type WarnedName, type Warning } from "./tables/warnings/warning-store.ts";
export type { Admission } from "./tables/sessions/writers.ts";
export { type ChangeCause, type HoldName, type KeyChange, ofGap } from "./history/key-change.ts";
export { KeyHistory } from "./history/key-history.ts";
export {
  isWithinShare,
  ownedId,
  OwnerUsage,
  resourceBits,
  type StateResource,
  stateResources,
} from "./common/owners.ts";
export { HoldSearch } from "./searches/hold-search.ts";
export { type CountedUser, type Usage, UsageSearch } from "./searches/usage-search.ts";
export { exhaustedOfSender, senderOf } from "./record/record-users.ts";
