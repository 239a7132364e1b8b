<?php

// Runs the cases of clients/cases.json, and prints the result of each call.

declare(strict_types=1);

use Consentd\Answer;
use Consentd\Consentd;
use Consentd\ConsentdError;
use Consentd\Denied;
use Consentd\Difference;
use Consentd\FormError;

require 'vendor/autoload.php';

const PERMISSION = 'news/email';
const METHODS = ['allowed', 'answer', 'answers', 'check', 'check_all'];
const FORM = [
    'reference' => 'forms/1', 'source' => 'settings', 'method' => 'web_form',
    'submittedAt' => '2026-01-10T09:00:00Z',
];

/** Converts option names to camelCase. */
function named(array $options): array
{
    $named = [];
    foreach ($options as $name => $value) {
        $named[lcfirst(str_replace('_', '', ucwords($name, '_')))] = $value;
    }
    return $named;
}

function describe(Answer|Denied $answer): string
{
    $ignored = $answer->ignoredSignals;
    sort($ignored);
    return implode(', ignored ', [$answer->reason, ...$ignored]);
}

function pause(array $case): void
{
    usleep((int) (($case['pause'] ?? 0) * 1e6));
}

function segment(Consentd $consentd, string $method, array $case): string
{
    $subjects = $case['subjects'];
    if (isset($case['copies'])) {
        $subjects = array_merge(...array_fill(0, $case['copies'], $subjects));
    }
    $allowed = [];
    $options = named($case['question'] ?? []);
    foreach ($consentd->$method(PERMISSION, $subjects, ...$options) as $subject) {
        if ($allowed === [] && ($case['withdraw_during'] ?? false)) {
            $consentd->withdraw('ben', PERMISSION);
        }
        $allowed[] = $subject;
        pause($case);
    }
    $without = isset($case['counts_without_id']) ? ", $consentd->withoutId without an id" : '';
    return implode(' ', $allowed) . $without;
}

function call(Consentd $consentd, string $method, array $case): string
{
    $options = named($case['question'] ?? []);
    $subject = array_key_exists('subject', $case) ? $case['subject'] : 'anna';
    $word = fn (bool $allowed) => $allowed ? 'allowed' : 'denied';
    switch ($method) {
        case 'segment':
        case 'filter':
            return segment($consentd, $method, $case);
        case 'record':
            $permissions = ($case + ['permissions' => PERMISSION])['permissions'];
            $details = [$case['evidence'] ?? [], $case['fields'] ?? []];
            $consentd->record($subject, $case['kind'], $permissions, ...$details);
            return 'recorded';
        case 'record_form':
            $form = named($case['form'] ?? []) + FORM;
            if ($form['submittedAt'] !== null) {
                $form['submittedAt'] = new DateTimeImmutable($form['submittedAt']);
            }
            $consentd->recordForm($subject, $case['choices'], ...$form);
            return 'recorded';
        case 'erase':
            $consentd->erase(...$case['subjects']);
            return 'recorded';
        case 'erase_at':
            $time = $case['occurred_at'] ? new DateTimeImmutable($case['occurred_at']) : null;
            $consentd->eraseAt($time, ...$case['subjects']);
            return 'recorded';
        case 'withdraw':
            $consentd->withdraw($subject, $case['permissions']);
            return 'recorded';
        case 'compare':
            $consentd->compare($subject, PERMISSION, true, ...$options);
            $consentd->sendComparisons();
            return 'compared';
        case 'unanswered':
            try {
                call($consentd, $case['of'] ?? 'allowed', $case);
            } catch (ConsentdError) { // a segment throws
            }
            return (string) $consentd->unanswered;
        case 'allowed':
            return $word($consentd->allowed($subject, PERMISSION, ...$options));
        case 'allowed_vendors':
            return json_encode($consentd->allowedVendors($subject, PERMISSION, ...$options));
        case 'answer':
            $answer = $consentd->answer($subject, PERMISSION, ...$options);
            return $answer ? 'allowed ' . describe($answer) : 'denied';
        case 'answers':
            $answers = $consentd->answers($subject, [PERMISSION], ...$options);
            return $word(isset($answers[PERMISSION]));
        case 'check_all':
            return $word($consentd->checkAll($subject, [PERMISSION], ...$options)[PERMISSION]);
        default:
            return 'allowed ' . describe($consentd->check($subject, PERMISSION, ...$options));
    }
}

function run(array $case, string $method, string $url): string
{
    $result = $reported = $differences = '';
    for ($i = 0, $consentd = null; $i < ($case['times'] ?? 1); $i++) {
        if ($i > 0 && ($case['fork'] ?? false) && ($child = pcntl_fork())) { // the child continues
            pcntl_waitpid($child, $status);
            exit(pcntl_wexitstatus($status));
        }
        try {
            $consentd ??= new Consentd(
                str_replace('127.0.0.1', $case['host'] ?? '127.0.0.1', $url),
                ...named($case['options'] ?? []),
                tokenFile: ($case['token'] ?? false) ? 'token' : null,
                ca: ($case['ca'] ?? false) ? 'ca.pem' : null,
                timeout: $case['timeout'] ?? 5,
                fallbacks: isset($case['fallback']) ? [new Consentd("$url-fallback")] : [],
                onDifference: function (Difference $found) use (&$differences) {
                    $own = var_export($found->own, true);
                    $differences .= ", $found->subject $found->permission $own $found->reason";
                },
                onError: function () use (&$reported, $method) {
                    $reported = $method === 'unanswered' ? '' : ', reported';
                },
            );
            if ($case['withdraw_first'] ?? false) {
                $consentd->withdraw('anna', PERMISSION);
            }
            $result = call($consentd, $method, $case);
        } catch (Denied $denied) {
            $result = 'denied ' . describe($denied);
        } catch (FormError $error) {
            $result = trim("error $error->reason")
                . ($error->optOutsRecorded ? ', opt-outs recorded' : '')
                . ($error->mustRetry ? ', must retry' : '');
        } catch (ConsentdError $error) {
            $result = trim("error $error->reason");
        } catch (Error) { // such as a ValueError, or an unknown named argument
            $result = 'refused';
        }
        if ($method !== 'segment') {
            pause($case);
        }
    }
    return $result . $differences . $reported;
}

$results = [];
foreach (json_decode(file_get_contents($argv[1]), true) as $number => $case) {
    $methods = isset($case['call']) ? [$case['call']] : METHODS;
    foreach ($methods as $method) {
        $path = "/$number/$method";
        $results[$path] = run($case, $method, $argv[isset($case['tls']) ? 3 : 2] . $path);
    }
}
echo json_encode($results);
