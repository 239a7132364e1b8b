<?php

declare(strict_types=1);

namespace Consentd;

/** An interface of Consentd, so that applications can mock it. ExtendedClient adds to it. */
interface Client
{
    /**
     * Returns whether the permission is allowed. It returns false on an error, and if there is no
     * id, as for a visitor who isn't logged in.
     *
     * @param string|int|null $subject
     * @param string|int|list<string|int|null>|null $alsoKnownAs aliases of the person; null is
     *     ignored
     * @param array{tc_string?: string, gpp?: string, gpp_sid?: array<int>, gpc?: bool,
     *     vendors?: array<int>} $signals consent strings and GPC from the person's browser
     * @param bool $fullyConsistent include the latest writes of other processes
     */
    public function allowed(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): bool;

    /**
     * Returns the answer if allowed, or null if denied. The parameters are as in allowed().
     *
     * @throws ConsentdError if the check fails
     */
    public function answer(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): ?Answer;

    /**
     * Returns the answers if all of up to 64 permissions are allowed, or null if any is denied.
     * Other parameters are as in allowed().
     *
     * @param list<string> $permissions
     * @return ?array<string, Answer> by permission
     * @throws ConsentdError if any check fails
     */
    public function answers(
        mixed $subject, array $permissions, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): ?array;

    /**
     * Returns the answer if allowed, and throws Denied if denied, with the reason NO_ID if there is
     * no id. The parameters are as in allowed().
     *
     * @throws Denied
     * @throws ConsentdError if the check fails
     */
    public function check(
        mixed $subject, string $permission, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): Answer;

    /**
     * Returns whether each of up to 64 permissions is allowed. The array is truthy even if
     * everything is denied, and isset() and count() include denials, so use answers() in a
     * condition. Other parameters are as in allowed().
     *
     * @param list<string> $permissions
     * @return array<string, bool> by permission
     * @throws ConsentdError if any check fails
     */
    public function checkAll(
        mixed $subject, array $permissions, mixed $alsoKnownAs = null,
        array $signals = [], bool $similarGoods = false, bool $fullyConsistent = false,
    ): array;

    /**
     * Shadow mode: compares the application's own decision with consentd's. The server's metrics
     * count matches and each kind of mismatch. Comparisons are sent at the end of the request, or
     * once 100 are queued. It never throws. Other parameters are as in allowed().
     *
     * @param string $subject
     * @param string $permission
     * @param mixed $own the application's decision, converted to a boolean
     * @param string|string[]|null $alsoKnownAs
     * @param array<string, mixed> $signals
     * @param bool $similarGoods
     */
    public function compare(
        mixed $subject, mixed $permission, mixed $own, mixed $alsoKnownAs = null,
        mixed $signals = [], mixed $similarGoods = false,
    ): void;

    /**
     * Sends the queued comparisons, taking at most 0.1 seconds. Meant for long-running processes.
     */
    public function sendComparisons(): void;

    /**
     * Yields the allowed subjects of a segment of any size. It rechecks when the answers expire,
     * or after a write by this client. Subjects without an id are skipped, and counted in
     * $withoutId.
     *
     * @param iterable<string|int|null> $subjects
     * @param float $timeout seconds to wait for each chunk of 5,000 subjects, so that a job
     *     survives a server restart; at least the client's timeout
     * @return \Generator<int, string>
     * @throws ConsentdError if a chunk gets no answer
     */
    public function segment(
        string $permission, iterable $subjects, bool $similarGoods = false, float $timeout = 60,
    ): \Generator;

    /**
     * Records an event (see docs/event-reference.md). An opt-out without permissions applies to all
     * of them. If a consent has no effect, $onError receives a warning.
     *
     * @param string|int $subject
     * @param string $kind such as granted, confirmed or refused
     * @param string|list<string>|null $permissions
     * @param array{notice_version?: int, notice_hash?: string, method?: string, source?: string,
     *     reference?: string} $evidence Each consent needs a unique reference, such as the stored
     *     form's id; a confirmation uses the reference of its form
     * @param array<string, mixed> $fields other fields of event.proto, such as occurred_at, or
     *     scope instead of permissions. Times may be a DateTimeInterface
     * @throws ConsentdError if the event may not have been recorded
     */
    public function record(
        mixed $subject, string $kind, string|array|null $permissions = null,
        array $evidence = [], array $fields = [],
    ): void;

    /**
     * Records a withdrawal of consent.
     *
     * @param string|int $subject
     * @param string|list<string> $permissions
     * @throws ConsentdError if the withdrawal may not have been recorded
     */
    public function withdraw(mixed $subject, string|array $permissions): void;

    /** Sends the queued comparisons, and closes the connections. Later calls reconnect. */
    public function close(): void;
}
