<?php

declare(strict_types=1);

namespace Consentd;

/**
 * Records a submitted form. Its opt-outs are recorded even if the rest of it is rejected.
 *
 * @internal
 */
final class Form
{
    /** In these states the server still accepts opt-outs, so a retry would only delay them. */
    private const NOT_RETRIED = ['STORAGE_FULL', 'RESTORING'];
    public const METHODS = [
        'web_form', 'app', 'email', 'sms', 'phone', 'paper', 'in_person', 'banner',
    ];
    private const MAX_CLOCK_SKEW = 300; // seconds

    private readonly bool $hasNo;

    /** @var non-empty-list<array<string, mixed>> one for each choice, without evidence */
    private readonly array $events;

    /** @throws FormError if not even the opt-outs can be sent */
    public function __construct(
        mixed $subject, private readonly mixed $choices, private readonly mixed $submittedAt,
    ) {
        $this->hasNo = is_array($choices) && in_array(false, $choices, true);
        try {
            $this->events = self::eventsOf($subject, $choices, $submittedAt);
        } catch (ConsentdError $error) {
            throw $this->failure($error, optOutsRecorded: false);
        }
    }

    /**
     * Writes the whole form, or only its opt-outs if it is rejected.
     *
     * @param \Closure $write Consentd::write
     * @param array{method: mixed, source: mixed, reference: mixed, notice_version: mixed} $evidence
     * @throws FormError
     */
    public function record(\Closure $write, array $evidence): void
    {
        try {
            $ineffective = $this->writeForm($write, $evidence);
        } catch (ConsentdError $error) {
            if ($error->reason === 'UNCOVERED') { // the intended permission is still allowed
                throw $this->failure($error, optOutsRecorded: false);
            }
            if ($error->isOutage) {
                throw $this->failure($error, optOutsRecorded: !$this->hasNo);
            }

            $this->writeRefusals($write);
            throw $this->failure($error, optOutsRecorded: true);
        }

        if ($ineffective !== []) {
            $message = 'the consent has no effect: ' . implode(', ', $ineffective);
            throw $this->failure(new ConsentdError($message, 'NO_EFFECT'), optOutsRecorded: true);
        }
    }

    /** Validates the choices against the policy, and records nothing. */
    public function validate(\Closure $write): void
    {
        $write($this->events, fn () => null, notRetried: self::NOT_RETRIED, validateOnly: true);
    }

    /** @return list<array<string, mixed>> sorted by permission */
    private static function eventsOf(mixed $subject, mixed $choices, mixed $submittedAt): array
    {
        try {
            $id = Ids::subjectOf($subject);
        } catch (\TypeError) {
            throw self::invalid('subject', $subject, 'a string or an integer');
        }
        if (!is_array($choices)) {
            throw self::invalid('choices', $choices, 'an array');
        }

        $occurredAt = self::inUtc('submittedAt', $submittedAt);
        ksort($choices, SORT_STRING);

        $events = [];
        foreach ($choices as $permission => $choice) {
            if (!is_bool($choice)) {
                throw self::invalid("choice for $permission", $choice, 'true or false');
            }
            $events[] = [
                'subject' => $id, 'kind' => $choice ? 'EVENT_KIND_GRANTED' : 'EVENT_KIND_REFUSED',
                'scope' => ['permissions' => [(string) $permission]], 'occurred_at' => $occurredAt,
            ];
        }
        return $events;
    }

    /** @return list<string> why consents have no effect */
    private function writeForm(\Closure $write, array $given): array
    {
        $evidence = self::evidenceOf($given);
        $hasYes = in_array(true, $this->choices, true);

        // The server would date the consent by its arrival, so a retry could undo a later opt-out.
        if ($hasYes && $this->submittedAt->getTimestamp() > time() + self::MAX_CLOCK_SKEW) {
            throw new ConsentdError("submittedAt {$this->events[0]['occurred_at']} is in the "
                . 'future: check the time zone and the clock', 'FUTURE_TIME');
        }

        $events = array_map(fn (array $event) => $event + ['evidence' => $evidence], $this->events);
        return $write(
            $events, $this->ineffectiveConsents(...), compare: $hasYes,
            notRetried: self::NOT_RETRIED);
    }

    /**
     * Writes each refusal alone, so that an invalid name doesn't stop the others. It throws
     * UNCOVERED only if no write failed, because an outbox takes it as an acknowledgement.
     */
    private function writeRefusals(\Closure $write): void
    {
        $cause = null;
        $refusals = array_filter($this->events, fn (array $event) => !self::isConsent($event));
        foreach ($refusals as $refusal) {
            try {
                $write([$refusal], fn () => null, notRetried: self::NOT_RETRIED);
            } catch (ConsentdError $error) {
                if ($cause === null || $cause->reason === 'UNCOVERED') {
                    $cause = $error;
                }
                if ($error->isOutage) {
                    break;
                }
            }
        }

        if ($cause !== null) {
            throw $this->failure($cause, optOutsRecorded: false);
        }
    }

    /** @return array<string, string|int> */
    private static function evidenceOf(array $given): array
    {
        foreach (['reference', 'source'] as $name) {
            if (!is_string($given[$name]) || preg_match('/./su', $given[$name]) !== 1) {
                throw self::invalid($name, $given[$name], 'a non-empty UTF-8 string');
            }
        }
        if (!in_array($given['method'], self::METHODS, true)) {
            $expected = 'one of ' . implode(', ', self::METHODS);
            throw self::invalid('method', $given['method'], $expected);
        }
        if (!is_int($given['notice_version'] ?? 0)) {
            throw self::invalid('noticeVersion', $given['notice_version'], 'an integer');
        }

        if (!$given['notice_version']) {
            unset($given['notice_version']);
        }
        return ['method' => 'METHOD_' . strtoupper($given['method'])] + $given;
    }

    /** @return list<string> an explanation for each consent that has no effect */
    private function ineffectiveConsents(array $response): array
    {
        // There are no answers if the caller lacks the check role.
        $answers = $response['comparison']['subjects'][0]['answers'] ?? [];
        $answers = array_column($answers, null, 'permission');

        $explanations = [];
        foreach (array_filter($this->events, self::isConsent(...)) as $i => $event) {
            [$permission] = $event['scope']['permissions'];
            $why = self::whyIneffective($response['effects'][$i], $answers[$permission] ?? null);
            if ($why !== '') {
                $explanations[] = "$permission $why";
            }
        }
        return $explanations;
    }

    /** Returns why a consent has no effect, or an empty string if it has one. */
    private static function whyIneffective(string|int $effect, ?array $answer): string
    {
        $isSuperseded = $effect === 'EFFECT_SUPERSEDED';
        if ($answer === null) {
            return $isSuperseded ? 'is superseded by a later opt-out or erasure' : '';
        }
        if (($answer['after']['allowed'] ?? false) === true) {
            return '';
        }

        $reason = str_replace('REASON_', '', (string) $answer['after']['reason']);
        $awaitsOptIn = ($answer['needs_confirmation'] ?? false) === true;
        return $awaitsOptIn && !$isSuperseded ? '' : "is still denied ($reason)";
    }

    private static function isConsent(array $event): bool
    {
        return $event['kind'] === 'EVENT_KIND_GRANTED';
    }

    public static function invalid(string $name, mixed $value, string $expected): ConsentdError
    {
        $shown = is_scalar($value) ? var_export($value, true) : get_debug_type($value);
        return new ConsentdError("invalid $name $shown: must be $expected", 'INVALID_ARGUMENT');
    }

    /** Returns the time in the argument $name in the format of the API. */
    public static function inUtc(string $name, mixed $time): string
    {
        if (!$time instanceof \DateTimeInterface) {
            throw self::invalid($name, $time, 'a DateTimeInterface');
        }
        return \DateTimeImmutable::createFromInterface($time)
            ->setTimezone(new \DateTimeZone('UTC'))->format('Y-m-d\TH:i:s.u\Z');
    }

    private function failure(ConsentdError $cause, bool $optOutsRecorded): FormError
    {
        $prefix = $cause->reason === '' ? '' : "$cause->reason: ";
        $message = substr($cause->getMessage(), strlen($prefix));
        if ($this->hasNo) {
            $message .= $optOutsRecorded
                ? "; the form's opt-outs are recorded"
                : "; the form's opt-outs may not be in effect";
        }
        return new FormError($message, $cause->reason, $cause->getCode(), $optOutsRecorded);
    }
}
