<?php

declare(strict_types=1);

namespace Consentd;

/**
 * Records a submitted form with /v1/forms, which keeps its opt-outs even if it rejects the rest.
 *
 * @internal
 */
final class Form
{
    /** In these states the server has the opt-outs, and a retry would delay other forms. */
    public const NOT_RETRIED = ['STORAGE_FULL', 'RESTORING'];
    public const RETRACTED_WARNING = 'the opt-out has no effect, because it equals a retracted '
        . 'event: if it is real, record it again with the same time and a new source';

    /** The problems that don't fail a form, and their warnings */
    private const TOLERATED_PROBLEMS = [
        'CHOICE_PROBLEM_RETRACTED' => self::RETRACTED_WARNING,
        'CHOICE_PROBLEM_OTHER_BASIS' => '',
    ];
    private const METHODS = [
        'web_form', 'app', 'email', 'sms', 'phone', 'paper', 'in_person', 'banner',
    ];
    private const MAX_TEXT_BYTES = 512; // the server's limit for a reference, the longest string

    private readonly bool $hasNo;

    /** @var array<string, mixed> */
    private array $request;

    /** Why the request has no evidence */
    private ?ConsentdError $evidenceError = null;

    /** @throws FormError if not even the opt-outs can be sent */
    public function __construct(
        mixed $subject, mixed $choices, mixed $reference, mixed $source, mixed $method,
        mixed $submittedAt, mixed $noticeVersion,
    ) {
        $this->hasNo = is_array($choices) && in_array(false, $choices, true);
        try {
            $this->request = self::requestOf($subject, $choices, $submittedAt);
        } catch (ConsentdError $error) {
            throw $this->failure($error, optOutsRecorded: false, mustRetry: true);
        }

        // Evidence that the server can't decode would take the opt-outs with it. Without evidence,
        // the server records them, and rejects the rest.
        try {
            $this->request['evidence'] = self::evidenceOf(
                $reference, $source, $method, $noticeVersion ?? 0);
        } catch (ConsentdError $error) {
            $this->evidenceError = $error;
        }
    }

    /**
     * @param \Closure $send Consentd::sendWrite
     * @param \Closure(string): void $warn
     * @throws FormError
     */
    public function record(\Closure $send, \Closure $warn): void
    {
        try {
            $send('/v1/forms', $this->request, self::requireFinal(...), self::NOT_RETRIED);
        } catch (ConsentdError $error) {
            $isFinal = ($error->outcome['is_final'] ?? false) === true;

            $problems = array_flip(array_column($error->outcome['ineffective'] ?? [], 'problem'));
            $warnings = array_intersect_key(self::TOLERATED_PROBLEMS, $problems);
            array_map($warn, array_filter($warnings));
            $isTolerated = $problems && !array_diff_key($problems, self::TOLERATED_PROBLEMS);
            if ($error->reason === 'NO_EFFECT' && $isFinal && $isTolerated) {
                return;
            }

            $cause = $isFinal ? $this->evidenceError ?? $error : $error;
            $isRecorded = ($error->outcome['opt_outs_recorded'] ?? false) === true || !$this->hasNo;
            throw $this->failure($cause, $isRecorded, mustRetry: !$isFinal);
        }
    }

    private static function requireFinal(array $response): void
    {
        if ($response['is_final'] !== true) {
            throw new \UnexpectedValueException("the form wasn't recorded");
        }
    }

    /**
     * Returns the request without its evidence. Its errors quote nothing that may be an id.
     *
     * @return array<string, mixed>
     */
    private static function requestOf(mixed $subject, mixed $choices, mixed $submittedAt): array
    {
        try {
            $id = Ids::subjectOf($subject);
        } catch (\TypeError) {
            throw self::invalidArgument('subject', 'a string or an integer');
        }
        if (!is_array($choices)) {
            throw self::invalidArgument('choices', 'an array');
        }

        $request = [
            'subject' => $id, 'granted' => [], 'refused' => [],
            'submitted_at' => self::inUtc('submittedAt', $submittedAt),
        ];
        ksort($choices, SORT_STRING);
        foreach ($choices as $permission => $choice) {
            if (!is_bool($choice)) {
                throw self::invalid("choice for $permission", $choice, 'true or false');
            }
            // The server rejects "?" as a name, and still records the other opt-outs.
            $name = self::isText((string) $permission) ? (string) $permission : '?';
            $request[$choice ? 'granted' : 'refused'][] = $name;
        }
        return $request;
    }

    /** @return array<string, string|int> */
    private static function evidenceOf(
        mixed $reference, mixed $source, mixed $method, mixed $noticeVersion,
    ): array {
        $texts = ['source' => $source, 'reference' => $reference];
        foreach ($texts as $name => $text) {
            if (!self::isText($text)) {
                throw self::invalidArgument(
                    $name, 'a string of up to ' . self::MAX_TEXT_BYTES . ' bytes of UTF-8');
            }
        }

        self::checkMethodAndNotice($method, $noticeVersion);
        return $texts
            + ['method' => 'METHOD_' . strtoupper($method), 'notice_version' => $noticeVersion];
    }

    public static function checkMethodAndNotice(mixed $method, mixed $noticeVersion): void
    {
        if (!in_array($method, self::METHODS, true)) {
            throw self::invalid('method', $method, 'one of ' . implode(', ', self::METHODS));
        }
        if (!is_int($noticeVersion) || $noticeVersion < 0 || $noticeVersion >= 2 ** 32) {
            throw self::invalid('noticeVersion', $noticeVersion, 'an unsigned 32-bit integer');
        }
    }

    /** Returns whether a value can be sent as a string without making the request undecodable. */
    private static function isText(mixed $value): bool
    {
        return is_string($value) && strlen($value) <= self::MAX_TEXT_BYTES
            && preg_match('//u', $value) === 1;
    }

    public static function invalid(string $name, mixed $value, string $expected): ConsentdError
    {
        $shown = is_scalar($value) ? var_export($value, true) : get_debug_type($value);
        return self::invalidArgument("$name $shown", $expected);
    }

    private static function invalidArgument(string $what, string $expected): ConsentdError
    {
        return new ConsentdError("invalid $what: must be $expected", 'INVALID_ARGUMENT');
    }

    /** Returns the time in the argument $name in the format of the API. */
    public static function inUtc(string $name, mixed $time): string
    {
        if (!$time instanceof \DateTimeInterface) {
            throw self::invalidArgument($name, 'a DateTimeInterface');
        }
        return \DateTimeImmutable::createFromInterface($time)
            ->setTimezone(new \DateTimeZone('UTC'))->format('Y-m-d\TH:i:s.u\Z');
    }

    private function failure(
        ConsentdError $cause, bool $optOutsRecorded, bool $mustRetry,
    ): FormError {
        $prefix = $cause->reason === '' ? '' : "$cause->reason: ";
        $message = substr($cause->getMessage(), strlen($prefix));
        if ($this->hasNo) {
            $message .= $optOutsRecorded
                ? "; the form's opt-outs are recorded"
                : "; the form's opt-outs may not be in effect";
        }
        return new FormError(
            $message, $cause->reason, $cause->getCode(), $optOutsRecorded, $mustRetry);
    }
}
