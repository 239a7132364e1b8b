<?php

declare(strict_types=1);

namespace Consentd;

/** The methods of Consentd, for applications that replace it in their tests. */
interface Client
{
    /**
     * Returns whether the permission is allowed. Without an answer, that is false, and also for
     * somebody without an id, such as a visitor who isn't logged in.
     *
     * @param string|int|null $subject
     * @param string|int|list<string|int|null>|null $alsoKnownAs further ids of the person; null is
     *     none
     * @param array{tc_string?: string, gpp?: string, gpp_sid?: list<int>, gpc?: bool,
     *     vendors?: list<int>} $signals what the person's browser sent
     * @param bool $fullyConsistent include what other programs have just recorded
     */
    public function allowed(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): bool;

    /**
     * Returns the answer if the permission is allowed, and null for a denial. The rest is as in
     * allowed().
     *
     * @throws ConsentdError without an answer
     */
    public function answer(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): ?Answer;

    /**
     * Returns the answers if all of up to 64 permissions are allowed, and null if one of them is a
     * no. The rest is as in allowed().
     *
     * @param list<string> $permissions
     * @return ?array<string, Answer> by permission
     * @throws ConsentdError if one of them has no answer
     */
    public function answers(
        mixed $subject, array $permissions, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): ?array;

    /**
     * Returns an allowing answer, and throws Denied for a denial. Its reason is NO_ID for somebody
     * without an id. The rest is as in allowed().
     *
     * @throws Denied
     * @throws ConsentdError without an answer
     */
    public function check(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): Answer;

    /**
     * Returns whether each of up to 64 permissions is allowed. The array is true in an if, also if
     * all are denied, and isset() and count() find denials, too: use answers() there. The rest is
     * as in allowed().
     *
     * @param list<string> $permissions
     * @return array<string, bool> by permission
     * @throws ConsentdError if one of them has no answer
     */
    public function checkAll(
        mixed $subject, array $permissions, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): array;

    /**
     * Asks consentd how it would have decided, for an application that decides by itself. The
     * server's metrics count where both agree, and each kind of difference. Comparisons are sent at
     * the end of the page, or once there are 100, and nothing is thrown. The rest is as in
     * allowed().
     *
     * @param string $subject
     * @param string $permission
     * @param mixed $own how the application decided: true or false, as in an if
     * @param string|string[]|null $alsoKnownAs
     * @param array<string, mixed> $signals
     * @param bool $similarGoods
     */
    public function compare(
        mixed $subject, mixed $permission, mixed $own, mixed $alsoKnownAs = null,
        mixed $signals = [], mixed $similarGoods = false,
    ): void;

    /**
     * Sends the comparisons that wait. It takes 0.1 seconds at most. Processes that never end may
     * call it.
     */
    public function sendComparisons(): void;

    /**
     * Returns the subjects that are allowed, for jobs over any number of people. It asks again when
     * its answers are too old, or after a write of this client. Subjects without an id are left
     * out, and counted in $withoutId.
     *
     * @param iterable<string|int|null> $subjects
     * @param float $timeout for the answers about 5,000 subjects, in seconds: a job outlasts the
     *     restart of a server. It is at least that of the client
     * @return \Generator<int, string>
     * @throws ConsentdError where answers are missing
     */
    public function segment(
        string $permission, iterable $subjects, bool $similarGoods = false, float $timeout = 60,
    ): \Generator;

    /**
     * Records an event of docs/event-reference.md. An opt-out without permissions applies to
     * everything.
     * $onError gets a warning if a consent has no effect.
     *
     * @param string|int $subject
     * @param string $kind such as granted, confirmed or refused
     * @param string|list<string>|null $permissions
     * @param array{notice_version?: int, notice_hash?: string, method?: string, source?: string,
     *     reference?: string} $evidence Each consent needs a new reference, such as the id of the
     *     stored form; a confirmation has that of its form
     * @param array<string, mixed> $fields further ones of event.proto, such as occurred_at, or
     *     scope in place of permissions. Times may be a DateTimeInterface
     * @throws ConsentdError if it may not be recorded
     */
    public function record(
        mixed $subject, string $kind, string|array|null $permissions = null,
        array $evidence = [], array $fields = [],
    ): void;

    /**
     * Records that the person wants this no more.
     *
     * @param string|int $subject
     * @param string|list<string> $permissions
     * @throws ConsentdError if it may not be recorded
     */
    public function withdraw(mixed $subject, string|array $permissions): void;

    /** Sends waiting comparisons, and closes the connections. A later call opens a new one. */
    public function close(): void;
}
