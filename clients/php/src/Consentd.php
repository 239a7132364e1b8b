<?php

declare(strict_types=1);

namespace Consentd;

/** Client for consentd: checks permissions and records events. See README.md for examples. */
final class Consentd implements ExtendedClient
{
    /** Event kinds that can allow something, except with VOID_METHODS or NOES */
    private const OPENING = [
        'granted', 'confirmed', 'objection_lifted', 'evidence_added', 'unsuppressed',
        'deliverable', 'unrestricted', 'attributes_set', 'grounds_recorded', 'unlinked',
    ];
    private const SIGNALS = ['tc_string', 'gpp', 'gpp_sid', 'gpc', 'vendors'];
    private const VOID_METHODS = ['METHOD_PRE_TICKED', 'METHOD_IMPLIED', 'METHOD_BOUGHT_LIST'];
    private const NOES = [false, 'RELATIONSHIP_NONE', 'RELATIONSHIP_FORMER_CUSTOMER'];
    private const CHECK_ROUNDS = 3; // attempts at each server

    /** The number of failed checks, filters and segments */
    public int $unanswered = 0;

    /** The number of subjects that filter() and segment() skipped because they had no valid id */
    public int $withoutId = 0;

    /** @var non-empty-list<Server> */
    private readonly array $servers;
    private int $working = 0; // the server that is asked until $firstAgain
    private float $firstAgain = 0;
    private int $usable = PHP_INT_MAX; // the servers after these belong to another cluster
    private bool $isFencedByRead = false; // see liftFence()
    private readonly ?\Closure $onError;
    private readonly float $writeTimeout;
    private string $revision = ''; // session token: the minimum revision for reads
    private int $writes = 0;
    private readonly ?\Closure $onDifference;
    private array $decisions = []; // application decisions queued for comparison
    private bool $sendsAtEnd = false; // the shutdown function is registered
    private int $uncompared = 0; // comparisons without an answer, which the next request reports
    private int $behind = 0; // milliseconds by which this machine's clock is behind the leader's

    /**
     * @param ?string $ca a PEM file with the CA that signed the server's certificate
     * @param float $timeout the timeout of a check in seconds, including retries
     * @param ?callable(ConsentdError): void $onError receives the errors that allowed() and
     *     filter() turn into denials, and warnings about recorded events. By default, each kind is
     *     logged once a minute
     * @param ?float $writeTimeout the timeout of a write. Default: 5, or $timeout if that is longer
     * @param list<self> $fallbacks clients for other servers, used when this one doesn't respond
     * @param ?callable(Difference): void $onDifference receives the mismatches that compare() finds
     */
    public function __construct(
        string $url, ?string $tokenFile = null, ?string $ca = null,
        private readonly string $tenant = '', private readonly float $timeout = 5,
        ?callable $onError = null, ?float $writeTimeout = null, array $fallbacks = [],
        ?callable $onDifference = null,
    ) {
        $this->writeTimeout = $writeTimeout ?? max(5, $timeout);
        if (!(min($timeout, $this->writeTimeout) > 0)) {
            throw new \ValueError('a timeout must be more than 0 seconds');
        }
        $this->onError = $onError === null ? null : \Closure::fromCallable($onError);
        $this->onDifference = $onDifference === null ? null : \Closure::fromCallable($onDifference);
        $further = array_map(fn (self $client) => $client->servers, array_values($fallbacks));
        $this->servers = array_merge([new Server($url, $tokenFile, $ca)], ...$further);
    }

    public function allowed(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): bool {
        $question = [$alsoKnownAs, $signals, $similarGoods, $fullyConsistent];
        try {
            return $this->answer($subject, $permission, ...$question) !== null;
        } catch (ConsentdError $error) {
            if ($this->onError !== null) {
                ($this->onError)($error);
            }
            return false;
        }
    }

    /**
     * Returns the allowed ones among $signals['vendors'] in ascending order, even if another vendor
     * denies the check. The parameters are as in allowed().
     *
     * @return list<int>
     * @throws ConsentdError if the check fails
     */
    public function allowedVendors(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): array {
        $question = [$alsoKnownAs, $signals, $similarGoods, $fullyConsistent];
        [[, , $vendors]] = $this->results($subject, [$permission], ...$question);
        return $vendors;
    }

    public function answer(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): ?Answer {
        $question = [$alsoKnownAs, $signals, $similarGoods, $fullyConsistent];
        [[$allowed, $answer]] = $this->results($subject, [$permission], ...$question);
        return $allowed ? $answer : null;
    }

    public function answers(
        mixed $subject, array $permissions, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): ?array {
        $question = [$alsoKnownAs, $signals, $similarGoods, $fullyConsistent];
        $results = $this->results($subject, $permissions, ...$question);
        $areAllowed = !in_array(false, array_column($results, 0), true);
        return $areAllowed ? array_combine($permissions, array_column($results, 1)) : null;
    }

    public function check(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): Answer {
        $question = [$alsoKnownAs, $signals, $similarGoods, $fullyConsistent];
        [[$allowed, $answer]] = $this->results($subject, [$permission], ...$question);
        if (!$allowed) {
            throw new Denied($permission, $answer->reason, $answer->ignoredSignals);
        }
        return $answer;
    }

    public function checkAll(
        mixed $subject, array $permissions, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): array {
        $question = [$alsoKnownAs, $signals, $similarGoods, $fullyConsistent];
        $results = $this->results($subject, $permissions, ...$question);
        return array_combine($permissions, array_column($results, 0));
    }

    public function compare(
        mixed $subject, mixed $permission, mixed $own, mixed $alsoKnownAs = null,
        mixed $signals = [], mixed $similarGoods = false,
    ): void {
        try {
            $decision = [
                'subject' => Ids::idOf($subject), 'permission' => Ids::idOf($permission),
                'decision' => $own ? 'DECISION_ALLOW' : 'DECISION_DENY',
            ] + self::known($alsoKnownAs, $signals, $similarGoods);
            // An invalid one would fail its whole batch.
            json_encode($decision, JSON_THROW_ON_ERROR);
        } catch (\Throwable $error) {
            $this->uncompared++;
            Log::unanswered(new ConsentdError($error->getMessage()));
            return;
        }
        if (!$this->sendsAtEnd) {
            register_shutdown_function($this->sendComparisons(...));
            $this->sendsAtEnd = true;
        }
        $this->decisions[] = $decision;
        if (count($this->decisions) === 100) {
            $this->sendComparisons();
        }
    }

    public function sendComparisons(): void
    {
        $decisions = $this->decisions;
        if ($decisions === []) {
            return;
        }
        $message = ['decisions' => $decisions, 'unanswered' => $this->uncompared];
        [$this->decisions, $this->uncompared] = [[], 0];
        try {
            $differences = $this->ask('/v1/comparisons', fn (array $common) => [$message + $common],
                fn (string $text) => [Reply::differences($text, $decisions), ''], 0.1, 1);
        } catch (ConsentdError $error) {
            $this->uncompared = $message['unanswered'] + count($decisions);
            Log::unanswered($error);
            return;
        }
        foreach ($differences as $difference) {
            try {
                if ($difference instanceof ConsentdError) {
                    Log::unanswered($difference);
                } elseif ($this->onDifference !== null) {
                    ($this->onDifference)($difference);
                }
            } catch (\Throwable $fault) {
                error_log("consentd: onDifference failed: {$fault->getMessage()}");
            }
        }
    }

    public function filter(
        string $permission, iterable $subjects, bool $similarGoods = false,
        bool $fullyConsistent = false,
    ): array {
        $candidates = $ids = [];
        foreach ($subjects as $subject) {
            if (($id = $this->idOfRow($subject)) !== '') {
                $candidates[] = $subject;
                $ids[] = $id;
            }
        }
        if ($ids === []) {
            return [];
        }

        $segment = ['permission' => $permission, 'similar_goods' => $similarGoods];
        try {
            [$allowed] = $this->askSegment(
                $segment, $ids, $this->timeout, self::CHECK_ROUNDS, $fullyConsistent);
        } catch (ConsentdError $error) {
            $this->countUnanswered($error);
            $this->onError?->__invoke($error);
            return [];
        }
        return array_values(array_intersect_key($candidates, $allowed));
    }

    /**
     * Sends one chunk of a segment.
     *
     * @param list<string> $ids
     * @return array{array<int, string>, float} the allowed ids by their index, and the seconds
     *     until the answers expire
     */
    private function askSegment(
        array $segment, array $ids, float $timeout, int $rounds = PHP_INT_MAX,
        bool $fullyConsistent = false,
    ): array {
        $segment['form'] = 'SEGMENT_FORM_ALLOWED';
        $messages = fn (array $common) => [
            ['segment' => $segment + $common], ['subjects' => ['ids' => $ids]],
        ];
        $isJob = $rounds === PHP_INT_MAX;
        $read = fn (string $text, float $sent) => Reply::allowedOf(
            $text, $ids, $isJob ? null : $sent);
        return $this->ask('/v1/segments', $messages, $read, $timeout, $rounds, $fullyConsistent);
    }

    public function segment(
        string $permission, iterable $subjects, bool $similarGoods = false, float $timeout = 60,
    ): \Generator {
        $segment = ['permission' => $permission, 'similar_goods' => $similarGoods];
        $patience = max($timeout, $this->timeout);
        foreach ($this->chunksOf($subjects, 5000) as $chunk) {
            $size = count($chunk);
            while ($chunk !== []) {
                try {
                    $answers = $this->usable($segment, $chunk, $size, $patience);
                } catch (ConsentdError $error) {
                    $this->countUnanswered($error);
                    throw $error;
                }

                [$allowed, $size, $isUsable] = $answers;
                $next = 0;
                foreach ($allowed as $index => $subject) {
                    if (!$isUsable()) {
                        $size = $next;
                        break;
                    }
                    yield $subject;
                    $next = $index + 1;
                }
                $chunk = array_slice($chunk, $size);
                // Otherwise a job that writes after each subject would recheck all the rest each
                // time.
                $size = max(16, 2 * $size);
            }
        }
    }

    /**
     * Checks the first $size subjects, and halves the request while answers expire in flight.
     *
     * @return array{array<int, string>, int, \Closure(): bool} the allowed subjects by their index,
     *     how many were asked, and whether the answers may still be used
     */
    private function usable(array $segment, array $subjects, int $size, float $timeout): array
    {
        $deadline = self::now() + $timeout;
        while (true) {
            $asked = array_slice($subjects, 0, $size);
            $size = count($asked);
            $writes = $this->writes;
            [$sent, $sentAt] = [self::now(), microtime(true)];
            [$allowed, $cacheFor] = $this->askSegment($segment, $asked, $deadline - $sent);
            // The monotonic clock stops while the machine is suspended.
            $age = fn () => max(self::now() - $sent, microtime(true) - $sentAt);
            $isUsable = fn () => $age() < $cacheFor && $this->writes === $writes;
            if ($allowed === [] || $isUsable()) {
                return [$allowed, $size, $isUsable];
            }
            if ($size === 1) {
                usleep(100_000);
            }
            if (self::now() >= $deadline) {
                throw new ConsentdError("answers expire before they arrive: they last $cacheFor s, "
                    . 'or until this client writes');
            }
            $size = intdiv($size + 1, 2);
        }
    }

    /** @return \Generator<int, list<string>> */
    private function chunksOf(iterable $subjects, int $size): \Generator
    {
        $chunk = [];
        foreach ($subjects as $subject) {
            if (($id = $this->idOfRow($subject)) === '') {
                continue;
            }
            $chunk[] = $id;
            if (count($chunk) === $size) {
                yield $chunk;
                $chunk = [];
            }
        }
        if ($chunk !== []) {
            yield $chunk;
        }
    }

    /** Returns a subject's id, or counts the subject and returns an empty string. */
    private function idOfRow(mixed $subject): string
    {
        $id = Ids::usableIdOf($subject);
        if ($id === '') {
            $this->withoutId++;
            Log::withoutId();
        }
        return $id;
    }

    public function record(
        mixed $subject, string $kind, string|array|null $permissions = null,
        array $evidence = [], array $fields = [],
    ): void {
        if ($permissions === []) {
            throw new \ValueError('no permissions: an event without names applies to everything');
        }
        if ($permissions !== null && isset($fields['scope'])) {
            throw new \ValueError('scope and permissions are mutually exclusive');
        }
        if (in_array(null, $fields, true)) { // without its time, an old event would look new
            throw new \ValueError(array_search(null, $fields, true) . ' is null');
        }
        $known = ['notice_version', 'notice_hash', 'method', 'source', 'reference'];
        self::checkNames('evidence', $evidence, $known);
        foreach ($fields as $name => $value) {
            if ($value instanceof \DateTimeInterface) {
                $fields[$name] = $value->format('Y-m-d\TH:i:s.vP');
            }
        }
        $event = $fields + self::event($subject, $kind, array_values((array) $permissions));
        if ($evidence !== []) {
            $method = 'METHOD_' . strtoupper($evidence['method'] ?? 'unspecified');
            $event['evidence'] = ['method' => $method] + $evidence;
        }
        $events = $this->timed($event, strtolower($kind), self::milliseconds() + $this->behind);
        $this->write($events, fn (array $reply) => $this->reportWarnings($events[0], $reply));
    }

    public function recordForm(
        mixed $subject, mixed $choices, mixed $reference, mixed $source, mixed $method,
        mixed $submittedAt, mixed $noticeVersion = 0,
    ): void {
        if ($choices === []) {
            return;
        }
        $form = new Form(
            $subject, $choices, $reference, $source, $method, $submittedAt, $noticeVersion);
        $form->record($this->sendWrite(...), $this->warn(...));
    }

    /** @internal validates a choice against the policy, and records nothing */
    public function probeChoice(string $permission, bool $yes): void
    {
        $event = self::event('outbox-probe', $yes ? 'granted' : 'refused', [$permission]);
        $this->write([$event], fn () => null, ['validate_only' => true], Form::NOT_RETRIED);
    }

    public function erase(mixed $subject, mixed ...$otherIds): void
    {
        $this->writeErasure([$subject, ...array_values($otherIds)], []);
    }

    /**
     * Like erase(), but sends the time of the erasure. A newer consent stays valid (see
     * docs/requests.md#erasure). Such a consent is reported to onError.
     *
     * @param \DateTimeInterface $occurredAt
     * @param string|int $subject
     * @param string|int ...$otherIds
     * @throws ConsentdError if the erasure may not have been recorded
     */
    public function eraseAt(mixed $occurredAt, mixed $subject, mixed ...$otherIds): void
    {
        $fields = ['occurred_at' => Form::inUtc('occurredAt', $occurredAt)];
        $this->writeErasure([$subject, ...array_values($otherIds)], $fields);
    }

    /**
     * @param list<mixed> $ids
     * @param array<string, string> $fields
     */
    private function writeErasure(array $ids, array $fields): void
    {
        $events = array_map(fn (mixed $id) => self::event($id, 'erased', []) + $fields, $ids);
        $this->write($events, fn () => null);
    }

    /** @return array<string, mixed> */
    private static function event(mixed $subject, string $kind, array $permissions): array
    {
        // An empty scope, unlike a missing one, makes the server refuse to lift all opt-outs.
        return [
            'subject' => Ids::subjectOf($subject), 'kind' => 'EVENT_KIND_' . strtoupper($kind),
            'scope' => ['permissions' => $permissions],
        ];
    }

    /**
     * Writes events under a new request id, and passes the response to $read.
     *
     * @param array{validate_only?: bool} $fields
     * @param list<string> $notRetried as in call()
     */
    private function write(
        array $events, \Closure $read, array $fields = [], array $notRetried = [],
    ): void {
        $stamp = sprintf('%012x', self::milliseconds()); // the id is a UUIDv7
        $id = substr_replace("{$stamp}7" . bin2hex(random_bytes(10)), '8', 16, 1);
        $id = vsprintf('%s%s-%s-%s-%s-%s%s%s', str_split(substr($id, 0, 32), 4));

        $this->sendWrite('/v1/events', ['request_id' => $id, 'events' => $events] + $fields,
            fn (array $reply) => $read($this->recorded($reply, $events)), $notRetried);
    }

    /**
     * Sends a write for the client's tenant, and makes later checks include it.
     *
     * @param list<string> $notRetried as in call()
     */
    private function sendWrite(
        string $path, array $request, \Closure $read, array $notRetried,
    ): void {
        $decode = function (string $text) use ($read): void {
            $reply = Reply::parse($text);
            if ($reply['revision'] === '') {
                throw new \UnexpectedValueException('nothing was recorded');
            }
            $this->noteWrite($reply);
            $read($reply);
        };

        $this->writes++; // a failed write may have been recorded too
        $this->call($path, [['tenant' => $this->tenant] + $request], $decode,
            self::now() + $this->writeTimeout, notRetried: $notRetried, isWrite: true);
    }

    /** @param array{revision?: string, stamp?: string} $written */
    private function noteWrite(array $written): void
    {
        $this->revision = Reply::newest($this->revision, $written['revision'] ?? '');
        if (isset($written['stamp'])) { // a consent that follows this write has to be later
            $stamp = (int) (new \DateTimeImmutable($written['stamp']))->format('Uv');
            $this->behind = max(0, $stamp - self::milliseconds() + 1);
        }
    }

    /**
     * Timestamps an event that can allow something, so that a delayed request can't override a
     * withdrawal. An opt-out gets the server's time, because this clock may be behind. Attributes
     * that both allow and block become two events. $at is in milliseconds.
     *
     * @return non-empty-list<array<string, mixed>>
     */
    private function timed(array $event, string $kind, int $at): array
    {
        $isVoid = $kind === 'granted'
            && in_array($event['evidence']['method'] ?? '', self::VOID_METHODS, true);
        $isTimed = isset($event['occurred_at']) || isset($event['occurredAt'])
            || ($event['undated'] ?? false);
        if ($isTimed || $isVoid || !in_array($kind, self::OPENING, true)) {
            return [$event];
        }
        $text = gmdate('Y-m-d\TH:i:s', intdiv($at, 1000)) . sprintf('.%03dZ', $at % 1000);
        // Mark the event as stamped: its time is only the time of sending, so it may be a replay.
        $time = ['occurred_at' => $text, 'stamped' => true];
        $known = array_filter($event['attributes'] ?? [], fn (mixed $value) => $value !== null);
        $no = array_filter($known, fn (mixed $value) => in_array($value, self::NOES, true));
        $yes = array_diff_key($known, $no);
        if ($no === []) {
            return [$time + $event];
        }
        return $yes === [] ? [$event]
            : [['attributes' => $yes] + $time + $event, ['attributes' => $no] + $event];
    }

    public function withdraw(mixed $subject, string|array $permissions): void
    {
        $this->record($subject, 'withdrawn', $permissions);
    }

    public function close(): void
    {
        $this->sendComparisons();
        foreach ($this->servers as $server) {
            $server->close();
        }
    }

    /** Returns the response to a write, if it acknowledges all events under known names. */
    private function recorded(array $reply, array $events): array
    {
        if (count($reply['effects']) !== count($events)) {
            throw new \UnexpectedValueException('nothing was recorded');
        }
        if ($reply['still_retracted'] ?? []) {
            $this->reportRetracted($events[0]['kind']);
        }
        if ($names = implode(', ', array_column($reply['uncovered'] ?? [], 'name'))) {
            $typo = "the policy doesn't cover $names: check the spelling";
            $cause = ($reply['uncovered'][0]['message'] ?? '') ?: $typo;
            throw new ConsentdError("recorded, but $cause", 'UNCOVERED');
        }
        if ($reply['later_consents'] ?? []) {
            $this->warn('a later consent overrides this event: if the person opted out after it, '
                . 'record the opt-out again without occurred_at');
        }
        return $reply;
    }

    private function reportRetracted(string $kind): void
    {
        if ($kind === 'EVENT_KIND_ERASED') { // eraseAt() takes no source
            $this->warn('the erasure has no effect, because it equals a retracted event: if it is '
                . 'real, erase the id again with the current time');
        } else {
            $this->warn(Form::RETRACTED_WARNING);
        }
    }

    private function reportWarnings(array $event, array $reply): void
    {
        ['kind' => $kind, 'evidence' => $evidence] = $event + ['evidence' => []];
        $ignored = array_unique(array_column($reply['ignored_consents'] ?? [], 'message'));
        array_map($this->warn(...), $ignored);

        $isConsent = in_array($kind, ['EVENT_KIND_GRANTED', 'EVENT_KIND_CONFIRMED'], true);
        if ($isConsent && in_array('EFFECT_SUPERSEDED', $reply['effects'], true) && !$ignored) {
            $this->warn('the consent has no effect, because an opt-out overrides it, or its '
                . 'reference was used before: use a new reference for a new consent');
        }
        $given = array_filter($evidence, fn (mixed $value) => (string) $value !== '');
        $isProven = isset($given['source']) && ($given['method'] ?? '') !== 'METHOD_UNSPECIFIED'
            && (isset($given['reference']) || isset($given['notice_hash']));
        if ($kind === 'EVENT_KIND_GRANTED' && !$isProven) {
            $this->warn('the consent allows nothing without a proof: its evidence needs a method, '
                . 'a source and a reference');
        }
        if (($reply['unknown_subjects'] ?? []) && $kind === 'EVENT_KIND_WITHDRAWN') {
            $this->warn('recorded for an id without a record: check the id');
        }
    }

    private function warn(string $message): void
    {
        ($this->onError ?? Log::warning(...))(new ConsentdError($message));
    }

    /** @return list<array{bool, Answer, list<int>}> */
    private function results(
        mixed $subject, array $permissions, mixed $alsoKnownAs, array $signals,
        bool $similarGoods, bool $fullyConsistent,
    ): array {
        $permissions = array_values($permissions);
        $known = self::known($alsoKnownAs, $signals, $similarGoods);
        if (Ids::isNobody($subject)) { // such as a visitor who isn't logged in
            return array_fill(0, count($permissions), [false, new Answer('NO_ID', []), []]);
        }
        $expected = [
            'also_known_as' => count($known['also_known_as']),
            'vendors' => count($signals['vendors'] ?? []),
            'tc_string' => ($signals['tc_string'] ?? '') !== '',
            'gpp' => ($signals['gpp'] ?? '') !== '', 'gpc' => $signals['gpc'] ?? false,
        ];
        $read = fn (string $text, float $sent) => Reply::answers(
            $text, $permissions, $expected, $sent);
        try {
            $question = ['subject' => Ids::subjectOf($subject), 'permissions' => $permissions];
            return $this->ask('/v1/check', fn (array $common) => [$question + $known + $common],
                $read, $this->timeout, self::CHECK_ROUNDS, $fullyConsistent);
        } catch (ConsentdError $error) {
            $this->countUnanswered($error);
            throw $error;
        }
    }

    private function countUnanswered(ConsentdError $error): void
    {
        $this->unanswered++;
        if ($this->onError === null) {
            Log::unanswered($error);
        }
    }

    /** Returns a check's optional fields, such as aliases and signals. */
    private static function known(
        mixed $alsoKnownAs, array $signals, bool $similarGoods,
    ): array {
        self::checkNames('signals', $signals, self::SIGNALS);
        $ids = is_array($alsoKnownAs) ? $alsoKnownAs : [$alsoKnownAs];
        if ($mistaken = array_intersect(array_keys($ids), self::SIGNALS)) {
            throw new \ValueError('alsoKnownAs has the signals ' . implode(', ', $mistaken)
                . ': pass them as signals');
        }
        $ids = array_filter($ids, fn (mixed $id) => $id !== null);

        // An array with gaps in its keys, as after array_unique, would be sent as an object.
        $signals = array_map(
            fn (mixed $value) => is_array($value) ? array_values($value) : $value, $signals);
        return [
            'also_known_as' => array_map(Ids::idOf(...), array_values($ids)),
            'signals' => (object) $signals, 'similar_goods' => $similarGoods,
        ];
    }

    private static function checkNames(string $what, array $given, array $known): void
    {
        $unknown = array_diff(array_keys($given), $known);
        if ($unknown !== []) {
            [$unknown, $known] = [implode(', ', $unknown), implode(', ', $known)];
            throw new \ValueError("unknown $what: $unknown. Valid names: $known");
        }
    }

    /** Runs a read with the client's tenant and session token. */
    private function ask(
        string $path, \Closure $messages, \Closure $read, float $timeout,
        int $rounds = PHP_INT_MAX, bool $fullyConsistent = false,
    ): array {
        $deadline = self::now() + $timeout;
        while (true) {
            $consistency = $fullyConsistent ? ['fully_consistent' => true]
                : ['at_least' => $this->revision];
            $common = ['tenant' => $this->tenant, 'consistency' => $consistency];
            try {
                [$answer, $revision] = $this->call(
                    $path, $messages($common), $read, $deadline, $rounds);
            } catch (ConsentdError $error) {
                if ($error->reason !== 'EPOCH_CHANGED' || $this->revision === '') {
                    throw $error;
                }
                $this->revision = ''; // the revision predates a restore
                continue;
            }
            if (count($this->servers) > 1) { // keep reads monotonic across servers
                $this->revision = Reply::newest($this->revision, $revision);
            }
            Log::answered();
            return $answer;
        }
    }

    /**
     * Sends a request, and returns the response as decoded by $read. Each round tries all servers,
     * with a backoff between rounds. Retries are safe, because writes are idempotent.
     *
     * @param list<string> $notRetried the reasons of errors to throw at once
     */
    private function call(
        string $path, array $messages, \Closure $read, float $deadline, int $rounds = PHP_INT_MAX,
        array $notRetried = [], bool $isWrite = false,
    ): mixed {
        $lines = array_map(json_encode(...), $messages);
        if (in_array(false, $lines, true)) {
            throw new ConsentdError('failed to encode the request: ' . json_last_error_msg());
        }
        $body = implode("\n", $lines);
        $count = count($this->servers);
        $first = self::now() < $this->firstAgain ? $this->working : 0;
        for ($round = 1, $pause = 0.0;; $round++) {
            $retryAfter = INF;
            for ($i = 0; $i < $count; $i++) {
                $server = ($first + $i) % $count;
                if ($server >= $this->usable) {
                    continue;
                }

                $began = self::now();
                // Reserve half of the time for another attempt, in case this one hangs.
                $part = $count > 1 || $rounds === PHP_INT_MAX ? 2 : 1;
                [$status, $after, $text] = $this->servers[$server]->exchange(
                    $path, $body, ($deadline - $began) / $part);
                if ($status === 200) {
                    try {
                        $result = Reply::read($text, fn () => $read($text, $began));
                        $this->liftFence($isWrite);
                        $this->working = $server;
                        return $result;
                    } catch (ConsentdError $error) {
                        if (!$error->mayPass()) {
                            throw $error;
                        } // a segment can fail midway, as in a shutdown
                    }
                } else {
                    $error = $status ? Reply::error($status, $text) : new ConsentdError($text);
                    $this->noteWrite($error->outcome); // a rejected write may keep its opt-outs
                }

                if ($error->isUnavailable) {
                    $this->servers[$server]->noteUnavailable();
                }
                if ($error->isOtherCluster) {
                    $this->usable = $server + 1;
                    $this->isFencedByRead = $this->isFencedByRead || !$isWrite;
                }

                // Authentication errors fail over too, because fallbacks have separate tokens.
                $isRefused = in_array($status, [401, 403], true);
                $isOutage = in_array($status, [0, 200, 429, 502, 503, 504], true);
                if (in_array($error->reason, $notRetried, true) || !($isOutage || $isRefused)) {
                    throw $error;
                }
                if ($server === 0) { // the slower the failure, the later the next probe
                    $this->firstAgain = self::now() + max(1, 10 * (self::now() - $began));
                }
                $retryAfter = min($retryAfter, $isRefused ? INF : $after);
            }
            $pause = max($pause, $retryAfter);
            if ($round === $rounds || self::now() + $pause + 0.001 >= $deadline) {
                $error->isOutage = $isOutage;
                throw $error;
            }
            usleep((int) ($pause * 1e6));
            $pause = min(1, random_int(100, 200) / 100 * max(2 * $pause, 0.01));
        }
    }

    /**
     * Uses the fallbacks again after a success. A sidecar that reports lost writes fails only
     * reads, so a write doesn't show that it has recovered.
     */
    private function liftFence(bool $isWrite): void
    {
        if (!$isWrite || !$this->isFencedByRead) {
            $this->usable = PHP_INT_MAX;
            $this->isFencedByRead = false;
        }
    }

    private static function milliseconds(): int
    {
        return (int) (microtime(true) * 1000);
    }

    /** Returns monotonic time in seconds. */
    private static function now(): float
    {
        return hrtime(true) / 1e9;
    }
}
