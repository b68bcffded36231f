/** The replicated state machine: exact counters, bounds, expiry, exactly-once. Pure. */
export { firstKeyOf, scopeOf } from "./apply-once.ts";
export type { ChangeSink } from "./change-tracker.ts";
export type { FrozenChanges, StoreEntry } from "./checkpoint.ts";
export { readCommand, writeCommand } from "./codec.ts";
export { databaseCount, type ExpiryChange, itemsMax, systemDatabase } from "./codec-fields.ts";
export { readOutcome, writeOutcome } from "./codec-outcome.ts";
export {
  type Command,
  type OnceCommand,
  costOf,
  costOfKeys,
  operationsOf,
  type SessionCommand,
  type TransactionCommand,
} from "./command.ts";
export { compareDecimals, type Decimal, type DecimalFailure, formatDecimal, parseDecimal } from "./decimal.ts";
export { featureLevelMax, firstFeatureLevel } from "./feature-level.ts";
export { globMatches } from "./glob.ts";
export {
  clientDatabaseOf,
  clientKeyOf,
  fieldName,
  fieldNameBytes,
  firstFieldDatabase,
  writeFieldKey,
} from "./hashes/field-name.ts";
export { hashValue } from "./hashes/hash-value.ts";
export type { Database, KeyName, Position } from "./keys.ts";
export { defaultLimits, type MachineLimits } from "./limits.ts";
export { commandHasOutcome, commandWaits, commandWasRun, CounterMachine, type MachineOptions } from "./machine.ts";
export type { MachineStatistics } from "./machine-statistics.ts";
export type {
  CounterMutation,
  LockMutation,
  ScriptMutation,
  SplitMutation,
  TransactionMutation,
  UserMutation,
} from "./mutation.ts";
export type { DatabaseStatistics } from "./keyspace.ts";
export { isStep } from "./opcodes.ts";
export {
  type DatabaseOperation,
  eachKey,
  isOnDatabase,
  isRead,
  type Operation,
  type ReadOperation,
  readOperation,
  type WriteOperation,
  writeOperation,
} from "./operations.ts";
export type { ExpireConditions } from "./operations/expire.ts";
export { isThrottleRate, type ThrottleRate } from "./operations/throttle.ts";
export { type OutcomeValue, RunOutcome } from "./outcome.ts";
export { featureLevelOf, RecordBuilder } from "./record.ts";
export { eachKeyIn } from "./record-keys.ts";
export {
  readRecordId,
  recordFeatureLevel,
  recordHeaderBytes,
  type RecordId,
  withoutCommands,
  withVoided,
} from "./record-header.ts";
export { ApplyFailure, linePlaceText } from "./apply-failure.ts";
export { removalPlace } from "./removals.ts";
export { readBehindCut } from "./restore/cut.ts";
export { type Breach, BreachSearch, firstBreaches } from "./rules/breach-search.ts";
export { LeastLeftSearch, type LeftOfCounter } from "./watch/least-left.ts";
export { type OldHold, OldestHoldsSearch } from "./watch/oldest-holds.ts";
export { type OnlyUpCounter, OnlyUpSearch } from "./rules/only-up-search.ts";
export { WindowSearch } from "./rules/window-search.ts";
export { decodeWindow, type Window, WindowTimes, type ZoneOffset } from "./rules/window.ts";
export { isWarningLevel, type WarningEnd, type WarningLevel } from "./rules/warning-level.ts";
export { RuleSet } from "./rules/rule-set.ts";
export {
  decodeRules,
  prefixBytesMax,
  retentionMsMax,
  type Rule,
  type RuleList,
  type RuleProperties,
  rulesMax,
} from "./rules/rule.ts";
export { sharesOfHold } from "./holds/hold.ts";
export { holdFingerprint } from "./holds/open-hold.ts";
export type { LinePlace, Resumed } from "./resumed.ts";
export { commandOf, commandsOf } from "./sent-commands.ts";
export type { SplitCommand } from "./split-command.ts";
export { scriptBytesMax, scriptName } from "./scripts/script-store.ts";
export { scanCursor, scanCursorEnd, slotOfCursor } from "./scan-cursor.ts";
export type { PlacedOutcome, StepAnswer } from "./transactions/answers.ts";
export { decodeStepAnswer } from "./transactions/codec-answer.ts";
export type {
  AttemptCommand,
  CompleteCommand,
  Condition,
  DecideCommand,
  FinishCommand,
  ForgetCommand,
  PreCommitCommand,
  PrepareCommand,
  RefuseCommand,
  ResolveCommand,
  BranchWork,
  TransactionStep,
  Watch,
} from "./transactions/commands.ts";
export type { CommitProtocol, TransactionId, TransactionOnce } from "./transactions/transaction-id.ts";
export type { TransactionInProgress } from "./transactions/view.ts";
export { fingerprintOf } from "./transactions/fingerprint.ts";
export { ChangeSearch, type FoundChange } from "./watch/change-search.ts";
export { type ChangedBy, lastOperations } from "./watch/last-operations.ts";
export type { KeyWatcher, WatchedChange, WatchedRecord, WatchedValue } from "./watch/key-watch.ts";
export { warnedName, type WarnedName, type Warning } from "./warnings/warning.ts";
export type { Admission } from "./writers.ts";
export { type ChangeCause, type HoldName, type KeyChange, ofGap } from "./history/key-change.ts";
export { KeyHistory } from "./history/key-history.ts";
export { isWithinShare, ownedId, OwnerUsage } from "./users/owners.ts";
export { resourceBits, type StateResource, stateResources } from "./users/resources.ts";
export { HoldSearch } from "./users/hold-search.ts";
export { type CountedUser, type Usage, UsageSearch } from "./users/usage-search.ts";
export { exhaustedOfSender, senderOf } from "./record-users.ts";
