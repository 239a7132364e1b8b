<?php

declare(strict_types=1);

namespace Consentd;

/**
 * Decodes responses. Anything that doesn't exactly match the request is an error.
 *
 * @internal
 */
final class Reply
{
    private const UNAVAILABLE = 14; // a gRPC code
    private const FORM_RESPONSE = 'type.googleapis.com/consent.v1.RecordFormResponse';

    /** Decodes a response with $read, and converts its failures to ConsentdError. */
    public static function read(string $text, \Closure $read): mixed
    {
        set_error_handler(
            fn (int $level, string $fault) => throw new \UnexpectedValueException($fault));
        try {
            return $read($text);
        } catch (\JsonException | \TypeError | \UnexpectedValueException $fault) {
            throw new ConsentdError("unexpected response: {$fault->getMessage()}");
        } finally {
            restore_error_handler();
        }
    }

    /** Like json_decode, but throws for duplicate fields. */
    public static function parse(string $text): array
    {
        $value = json_decode($text, true, flags: JSON_THROW_ON_ERROR);
        $pattern = '/("(?:[^"\\\\]|\\\\.)*+")\s*+(:?)|[{}]/';
        preg_match_all($pattern, $text, $tokens, PREG_SET_ORDER | PREG_UNMATCHED_AS_NULL);
        $objects = [];
        foreach ($tokens as [$token, $string, $colon]) {
            if ($token === '{') {
                $objects[] = [];
            } elseif ($token === '}') {
                array_pop($objects);
            } elseif ($colon === ':') {
                $name = json_decode($string);
                if (isset($objects[array_key_last($objects)][$name])) {
                    throw new \UnexpectedValueException('a field appears twice');
                }
                $objects[array_key_last($objects)][$name] = true;
            }
        }
        return $value;
    }

    /** Returns the later one of two revisions. Their first nine bytes are an epoch. */
    public static function newest(string $known, string $seen): string
    {
        $decode = fn (string $revision) => base64_decode(strtr($revision, '-_', '+/'));
        [$old, $new] = [$decode($known), $decode($seen)];
        $isOlder = strncmp($old, $new, 9) === 0 && strcmp($old, $new) > 0;
        return $seen === '' || $isOlder ? $known : $seen;
    }

    /** @return array{list<array{bool, Answer, list<int>}>, string} the results and revision */
    public static function answers(
        string $text, array $permissions, array $expected, float $sent,
    ): array {
        $reply = self::parse($text);
        foreach ($expected as $name => $value) {
            if (($reply['considered'][$name] ?? 0) != $value) {
                throw new ConsentdError('the server is too old for this request: upgrade it');
            }
        }
        if (array_column($reply['results'], 'permission') !== $permissions) {
            throw new \UnexpectedValueException("results don't match the requested permissions");
        }
        // json_decode returns arrays for both objects and lists, so inspect the raw JSON.
        if (preg_match('/"(ignored_signals|allowed_vendors)"\s*:\s*\{/', $text, $found)) {
            throw new \UnexpectedValueException("$found[1] isn't a list");
        }
        self::requireFresh($reply, $sent);
        return [array_map(self::answer(...), $reply['results']), $reply['revision'] ?? ''];
    }

    /**
     * Throws if a response has outlived the staleness bound, if it has one.
     *
     * @param float $sent the monotonic time of the request, in seconds
     */
    private static function requireFresh(array $reply, float $sent): void
    {
        $bound = $reply['staleness_bound_ms'] ?? 0;
        $age = (float) ($reply['age'] ?? 0) + hrtime(true) / 1e9 - $sent;
        if ($bound > 0 && 1000 * $age >= $bound) {
            $message = "the answer arrived after the staleness bound of $bound ms";
            throw new ConsentdError($message, 'STALE', self::UNAVAILABLE);
        }
    }

    /** @return array{bool, Answer, list<int>} the decision, its details and the allowed vendors */
    private static function answer(array $result): array
    {
        $answer = $result['answer'] ?? throw self::status($result['status']);
        if (!isset($answer['allowed'])) {
            throw new ConsentdError('the server is too old for this client: upgrade it');
        }
        $allowed = $answer['allowed'] === true && $answer['decision'] === 'DECISION_ALLOW';
        $reason = str_replace('REASON_', '', (string) $answer['reason']);
        $obligations = self::obligations($answer);
        $ignoredSignals = self::listOf(is_string(...), $answer, 'ignored_signals');
        $vendors = self::listOf(is_int(...), $answer, 'allowed_vendors');
        return [$allowed, new Answer($reason, $obligations, $ignoredSignals), $vendors];
    }

    /** Returns an optional list, whose elements must all pass $hasType. */
    private static function listOf(\Closure $hasType, array $answer, string $name): array
    {
        $list = $answer[$name] ?? [];
        if (!is_array($list) || array_filter($list, $hasType) !== $list) {
            throw new \UnexpectedValueException("$name has the wrong type");
        }
        return $list;
    }

    /** @return list<string> */
    private static function obligations(array $answer): array
    {
        $names = str_replace('OBLIGATION_', '', $answer['obligations'] ?? []);
        if ($unknown = implode(', ', array_diff($names, ['LOG_USE', 'SHOW_OPT_OUT']))) {
            throw new ConsentdError("this client is too old for $unknown: upgrade it");
        }
        return $names;
    }

    /**
     * Returns the mismatches, and an error for each failed comparison.
     *
     * @return list<Difference|ConsentdError>
     */
    public static function differences(string $text, array $decisions): array
    {
        $found = [];
        foreach (self::parse($text)['differences'] as $difference) {
            $own = $decisions[$difference['index']];
            $found[] = isset($difference['status']) ? self::status($difference['status'])
                : new Difference($own['subject'], $own['permission'],
                    $own['decision'] === 'DECISION_ALLOW',
                    str_replace('REASON_', '', (string) $difference['reason']));
        }
        return $found;
    }

    /**
     * Returns the allowed subjects by their index with the seconds until they expire, and the
     * revision.
     *
     * @param ?float $sent as in requireFresh, or null if the caller rechecks expired answers
     * @return array{array{array<int, string>, float}, string}
     */
    public static function allowedOf(string $text, array $subjects, ?float $sent): array
    {
        $lines = array_map(self::parse(...), explode("\n", trim($text)));
        $status = array_pop($lines)['status'];
        if ($status['code'] !== 0) {
            throw self::status($status);
        }
        [['result' => $result]] = $lines;
        if (count($lines) !== 1 || $result['subjects'] !== count($subjects)) {
            throw new \UnexpectedValueException("results don't match the requested subjects");
        }
        self::obligations($result);
        $allowed = [];
        foreach ($result['allowed'] as $index) {
            $allowed[$index] = $subjects[$index];
        }
        if ($sent !== null) {
            self::requireFresh($result, $sent);
        }
        return [[$allowed, (float) ($result['cache_for'] ?? 0)], $result['revision'] ?? ''];
    }

    /** Decodes an error response from consentd or a proxy. */
    public static function error(int $status, string $text): ConsentdError
    {
        try {
            return self::read($text, fn () => self::status(self::parse($text)));
        } catch (ConsentdError) {
            return new ConsentdError(
                "HTTP status $status from another server: check the URL and scheme");
        }
    }

    private static function status(array $status): ConsentdError
    {
        $reason = array_column($status['details'], 'reason')[0] ?? '';
        $metadata = array_column($status['details'], 'metadata');
        $isHealthy = array_column($metadata, 'keep_connection') !== [];

        $error = new ConsentdError($status['message'], $reason, $status['code'] ?? 0);
        $error->isUnavailable = $error->getCode() === self::UNAVAILABLE && !$isHealthy;
        $error->isOtherCluster = array_column($metadata, 'other_cluster') !== [];
        $error->outcome = array_column($status['details'], null, '@type')[self::FORM_RESPONSE]
            ?? ['revision' => array_column($metadata, 'revision')[0] ?? ''];
        return $error;
    }
}
