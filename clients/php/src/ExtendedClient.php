<?php

declare(strict_types=1);

namespace Consentd;

/**
 * More methods of Consentd, so that applications can mock it in tests. Neither interface gets new
 * methods, because they would break the classes that implement it.
 */
interface ExtendedClient extends Client
{
    /**
     * Records a form's choices. Pass the same values in each retry, so that a retried yes never
     * undoes a later no. An argument of the wrong type also causes a FormError.
     *
     * @param string|int $subject
     * @param array<string, bool> $choices by permission: true is a consent, false is an opt-out
     * @param string $reference the unique id of the submission
     * @param string $source the name of the form
     * @param string $method web_form, app, email, sms, phone, paper, in_person or banner
     * @param \DateTimeInterface $submittedAt
     * @param int $noticeVersion
     * @throws FormError for every failure, including a consent that has no effect, and an opt-out
     *     that a later consent overrides
     */
    public function recordForm(
        mixed $subject, mixed $choices, mixed $reference, mixed $source, mixed $method,
        mixed $submittedAt, mixed $noticeVersion = 0,
    ): void;

    /**
     * Erases the records of a person's ids in one write. The caller needs the role erase-person.
     *
     * @param string|int $subject
     * @param string|int ...$otherIds
     * @throws ConsentdError if the erasure may not have been recorded
     */
    public function erase(mixed $subject, mixed ...$otherIds): void;

    /**
     * Returns the allowed subjects in order, or an empty list on an error. It is one request with
     * the timeout of a check. Subjects without an id are skipped, and counted in $withoutId. For a
     * batch job, use segment().
     *
     * @template T of string|int|\Stringable
     * @param iterable<?T> $subjects
     * @return list<T>
     */
    public function filter(
        string $permission, iterable $subjects, bool $similarGoods = false,
        bool $fullyConsistent = false,
    ): array;
}
